{{- $name := .Release.Name -}}
{{- $pods := list -}}
{{- range until (int .Values.replicas) }}{{ $pods = append $pods (printf "%s-%d" $name .) }}{{ end -}}
{{- range until (int .Values.etcd.replicas) }}{{ $pods = append $pods (printf "%s-etcd-%d" $name .) }}{{ end -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-hook
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-hook
rules:
  - {apiGroups: [""], resources: [pods, persistentvolumeclaims], verbs: [get, list]}
  - {apiGroups: [""], resources: [pods], verbs: [delete, patch], resourceNames: {{ toJson $pods }}}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create], resourceNames: {{ toJson $pods }}}
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get], resourceNames: [{{ $name }}, {{ $name }}-etcd]}
  - {apiGroups: [apps], resources: [statefulsets], verbs: [delete], resourceNames: [{{ $name }}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-hook
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-hook}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-hook, namespace: {{ quote .Release.Namespace }}}

{{- $prepare := dict "name" "prepare" "events" "pre-upgrade,pre-rollback" "scripts" (list "users.sh" "scale.sh") }}
{{- $_ := set $prepare "run" "check_users; empty_leaving_brokers" }}
{{- $update := dict "name" "update" "events" "post-install,post-upgrade,post-rollback" "scripts" (list "users.sh" "scale.sh" "roll.sh") }}
{{- $_ := set $update "run" "check_users; roll_etcd; roll_brokers; check_subject; set_users; keep_remaining_brokers; await_pods; retire_former_brokers" }}
{{- $stop := dict "name" "stop" "events" "pre-delete" "scripts" (list "scale.sh") "run" "stop_all_brokers" }}
{{- range $hook := list $prepare $update $stop }}
{{- /* The last one must also run if a Secret is gone. */}}
{{- $isClient := ne $hook.name "stop" }}
{{- $hasUsers := and $isClient (eq $.Values.logins.method "scram") }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ $hook.name }}
  annotations:
    helm.sh/hook: {{ $hook.events }}
    helm.sh/hook-delete-policy: before-hook-creation{{ if not $isClient }},hook-succeeded{{ end }}
    helm.sh/hook-output-log-policy: hook-failed
spec:
  # The scripts wait for whatever can heal, so a failure is final. A pod that is drained from its node is replaced.
  backoffLimit: 0
  podFailurePolicy:
    rules:
      - {action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels:
        app.kubernetes.io/name: {{ $name }}-hook
    spec:
      {{- include "thalweg.pod" (dict "root" $ "values" $.Values.hooks) | nindent 6 }}
      serviceAccountName: {{ $name }}-hook
      restartPolicy: Never
      terminationGracePeriodSeconds: 1
      initContainers:
        {{- include "thalweg.tools" (dict "root" $ "programs" (list "busybox" "thalweg")) | nindent 8 }}
      containers:
        - name: {{ $hook.name }}
          image: {{ include "thalweg.kubectlImage" $ }}
          command:
            - /tools/busybox
            - sh
            - -c
            - |
              {{- range prepend $hook.scripts "hook.sh" }}
              {{- include "thalweg.script" (dict "root" $ "name" .) | nindent 14 }}
              {{- end }}
              {{ $hook.run }}
          env:
            - {name: HOME, value: /tmp}
            - {name: NAME, value: {{ $name }}}
            - {name: NAMESPACE, value: {{ quote $.Release.Namespace }}}
            - {name: REPLICAS, value: "{{ int $.Values.replicas }}"}
            - {name: AUTHORITY, value: {{ include "thalweg.authority" $ }}}
            - {name: AUTHORITY_FILE, value: {{ quote $.Values.tls.files.authority }}}
            - {name: KEY_FILE, value: {{ quote $.Values.tls.files.key }}}
            - {name: CERTIFICATE_FILE, value: {{ quote $.Values.tls.files.certificate }}}
            {{- if $hasUsers }}
            - {name: USERS_SECRET, value: {{ include "thalweg.usersSecret" $ | quote }}}
            {{- end }}
          {{- include "thalweg.smallResources" $ | nindent 10 }}
          {{- include "thalweg.containerSecurity" $ | nindent 10 }}
          volumeMounts:
            - {name: tools, mountPath: /tools, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- if $isClient }}
            {{- include "thalweg.tlsMounts" $ | nindent 12 }}
            {{- end }}
            {{- if $hasUsers }}
            - {name: users, mountPath: /etc/users, readOnly: true}
            {{- end }}
      volumes:
        - {name: tools, emptyDir: {}}
        - {name: tmp, emptyDir: {medium: Memory}}
        {{- if $isClient }}
        - name: certificates
          secret: {secretName: {{ include "thalweg.tlsSecret" $ }}, defaultMode: 0440}
        {{- if $.Values.tls.authorities }}
        # Before an upgrade, the ConfigMap may not exist yet.
        - name: authorities
          configMap: {name: {{ $name }}-authorities, optional: true}
        {{- end }}
        {{- end }}
        {{- if $hasUsers }}
        - name: users
          secret: {secretName: {{ include "thalweg.usersSecret" $ }}, defaultMode: 0440, optional: true}
        {{- end }}
{{- end }}
