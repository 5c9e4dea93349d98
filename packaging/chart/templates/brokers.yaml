{{- $name := .Release.Name -}}
{{- $racks := include "thalweg.rackSource" . -}}
{{- $isScram := eq .Values.logins.method "scram" -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
spec:
  clusterIP: None
  # While etcd has no quorum, no broker is ready, although all of them serve clients. So does a broker that waits to stop.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: {{ $name }}
  ports:
    - {name: kafka, port: 9092}
    {{- if $isScram }}
    - {name: scram, port: 9093}
    {{- end }}
    - {name: metrics, port: 9405}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
spec:
  serviceName: {{ $name }}
  replicas: {{ int .Values.replicas }}
  # After an outage no broker waits for another to start.
  podManagementPolicy: Parallel
  # A rolling update ignores the disruption budget, and would stop a pod while another is down. docs/kubernetes.md describes updates.
  updateStrategy:
    type: OnDelete
    # Without this, kubectl cannot apply the change to a set that has rolling updates.
    rollingUpdate: null
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: {{ $name }}
      {{- $annotations := deepCopy .Values.podAnnotations }}
      {{- with .Values.tls.authorities }}{{ $_ := set $annotations "thalweg/authorities" (sha256sum . | trunc 16) }}{{ end }}
      {{- with $annotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "thalweg.pod" (dict "root" . "values" .Values "seccompProfile" .Values.seccompProfile) | nindent 6 }}
      {{- include "thalweg.spread" (dict "root" . "name" $name) | nindent 6 }}
      {{- /* Also without racks: a template that has named an account keeps it when the field is removed. */}}
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: false
      # Covers the preStop hook and the controlled shutdown.
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      {{- if eq $racks "node" }}
      initContainers:
        {{- include "thalweg.tools" (dict "root" . "programs" (list "busybox")) | nindent 8 }}
        - name: zone
          image: {{ include "thalweg.kubectlImage" . }}
          command:
            - /tools/busybox
            - sh
            - -ec
            - |
              kubectl get node "$NODE_NAME" -o 'jsonpath={.metadata.labels.topology\.kubernetes\.io/zone}' >/etc/zone/name
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
          {{- include "thalweg.smallResources" . | nindent 10 }}
          {{- include "thalweg.containerSecurity" . | nindent 10 }}
          volumeMounts:
            - {name: tools, mountPath: /tools, readOnly: true}
            - {name: zone, mountPath: /etc/zone}
            - {name: token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
      {{- end }}
      containers:
        - name: broker
          image: {{ include "thalweg.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- if $racks }}
          command:
            - bash
            - -ec
            - |
              KAFKA_BROKER_RACK=$(</etc/zone/name)
              [ -n "$KAFKA_BROKER_RACK" ] ||
                { echo "This pod's {{ $racks }} has no label topology.kubernetes.io/zone. Label the node, or set racks.source=node." >&2; exit 1; }
              export KAFKA_BROKER_RACK
              exec thalweg-entrypoint
          {{- end }}
          ports:
            - {name: kafka, containerPort: 9092}
            {{- if $isScram }}
            - {name: scram, containerPort: 9093}
            {{- end }}
            {{- if .Values.external.enabled }}
            - {name: external, containerPort: 9094}
            {{- end }}
            - {name: metrics, containerPort: 9405}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: KAFKA_BROKER_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - name: KAFKA_ETCD_ENDPOINTS
              value: "{{ range until (int .Values.etcd.replicas) }}{{ if . }},\
                {{ end }}https://{{ $name }}-etcd-{{ . }}.{{ $name }}-etcd.$(POD_NAMESPACE).svc:2379{{ end }}"
            # How brokers and their clients log in. The files are those of the Secret {{ include "thalweg.tlsSecret" . }}.
            {{- range $key, $value := include "thalweg.login" . | fromYaml }}
            - {name: {{ $key }}, value: {{ quote $value }}}
            {{- end }}
            {{- include "thalweg.listeners" . | nindent 12 }}
            {{- include "thalweg.settings" . | trim | nindent 12 }}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          # The CPU limit sets the number of shards.
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          # Allows 30 minutes for recovery and for joining the cluster.
          startupProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            failureThreshold: 900
            terminationGracePeriodSeconds: 60
          # Fails for a failed disk or a shard that does not respond within 3 s, but not for an outage of etcd.
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 60
          # Tolerates a controller failover.
          # A pod is ready only once it has caught up, so the disruption budget protects the other replicas until then.
          readinessProbe:
            httpGet: {path: /readyz/in-sync, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 10
          lifecycle:
            preStop:
              exec:
                command:
                  - bash
                  - -c
                  - |
                    {{- include "thalweg.script" (dict "root" . "name" "pre-stop.sh") | nindent 20 }}
                  - pre-stop
                  - "{{ sub (int .Values.terminationGracePeriodSeconds) 120 }}"
          {{- include "thalweg.containerSecurity" . | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/thalweg}
            {{- include "thalweg.tlsMounts" . | nindent 12 }}
            {{- if $racks }}
            - {name: zone, mountPath: /etc/zone, readOnly: true}
            {{- end }}
      volumes:
        {{- include "thalweg.tlsVolumes" . | nindent 8 }}
        {{- if eq $racks "pod" }}
        - name: zone
          downwardAPI:
            items:
              - {path: name, fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
        {{- else if eq $racks "node" }}
        - {name: zone, emptyDir: {}}
        - {name: tools, emptyDir: {}}
        # Only the init container gets it.
        - name: token
          projected:
            sources:
              - serviceAccountToken: {path: token}
              - configMap: {name: kube-root-ca.crt}
        {{- end }}
  {{- include "thalweg.claim" .Values.storage | nindent 2 }}
