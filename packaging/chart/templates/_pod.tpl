{{/* Parts of a pod that brokers, etcd members and hooks share. All pods meet the Pod Security Standard "restricted". */}}

{{/* Takes `root`, `values` with the pod's nodeSelector and the like, and optionally `seccompProfile`. */}}
{{- define "thalweg.pod" -}}
# A Service named kafka or etcd would add variables that look like settings.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  {{- if .seccompProfile }}
  seccompProfile: {type: Localhost, localhostProfile: {{ quote .seccompProfile }}}
  {{- else }}
  seccompProfile: {type: RuntimeDefault}
  {{- end }}
{{- with .root.Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $key, $value := pick .values "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ dict $key $value | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes `root` and the set's `name`. */}}
{{- define "thalweg.spread" -}}
affinity:
  podAntiAffinity:
    {{- if .root.Values.separateNodes }}
    requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: kubernetes.io/hostname
        labelSelector: {matchLabels: {app.kubernetes.io/name: {{ .name }}}}
    {{- else }}
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector: {matchLabels: {app.kubernetes.io/name: {{ .name }}}}
    {{- end }}
{{- if .root.Values.racks.enabled }}
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: DoNotSchedule
    # Otherwise a zone whose nodes are lost would keep a pod that restarts in another zone from being scheduled.
    nodeTaintsPolicy: Honor
    labelSelector:
      matchLabels: {app.kubernetes.io/name: {{ .name }}}
      # An update sets this label for a moment, if a pod's volume is in a zone that has too many.
      matchExpressions: [{key: thalweg-uncounted, operator: DoesNotExist}]
{{- end }}
{{- end }}

{{- define "thalweg.containerSecurity" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- define "thalweg.smallResources" -}}
resources:
  requests: {cpu: 50m, memory: 64Mi}
  limits: {memory: 512Mi}
{{- end }}

{{/* An init container. Takes `root` and the names of `programs`, which are statically linked. */}}
{{- define "thalweg.tools" -}}
# The images of etcd and kubectl have no shell.
- name: tools
  image: {{ include "thalweg.image" .root }}
  imagePullPolicy: {{ .root.Values.image.pullPolicy }}
  command: [cp, {{ range .programs }}/usr/bin/{{ . }}, {{ end }}/tools/]
  {{- include "thalweg.smallResources" . | nindent 2 }}
  {{- include "thalweg.containerSecurity" . | nindent 2 }}
  volumeMounts:
    - {name: tools, mountPath: /tools}
{{- end }}

{{/* Takes `root` and the `name` of a script in files/. Returns it without its first line and the directives for shellcheck. */}}
{{- define "thalweg.script" -}}
{{ regexReplaceAll "(?m)^ *#(!| shellcheck ).*\n" (.root.Files.Get (printf "files/%s" .name)) "" | trim }}
{{- end }}

{{- define "thalweg.tlsMounts" -}}
- {name: certificates, mountPath: /etc/kafka/secrets, readOnly: true}
{{- if .Values.tls.authorities }}
- {name: authorities, mountPath: /etc/authorities, readOnly: true}
{{- end }}
{{- end }}

{{- define "thalweg.tlsVolumes" -}}
- name: certificates
  secret: {secretName: {{ include "thalweg.tlsSecret" . }}, defaultMode: 0440}
{{- if .Values.tls.authorities }}
- name: authorities
  configMap: {name: {{ .Release.Name }}-authorities}
{{- end }}
{{- end }}

{{/* Takes the values `size` and `className`. */}}
{{- define "thalweg.claim" -}}
volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      {{- with .className }}
      storageClassName: {{ quote . }}
      {{- end }}
      resources:
        requests:
          storage: {{ .size }}
{{- end }}
