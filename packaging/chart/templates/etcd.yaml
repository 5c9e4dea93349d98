{{- $name := printf "%s-etcd" .Release.Name -}}
{{- $authority := include "thalweg.authority" . -}}
{{- $certificate := print "/etc/kafka/secrets/" .Values.tls.files.certificate -}}
{{- $key := print "/etc/kafka/secrets/" .Values.tls.files.key -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
# Only the brokers and its own members reach etcd, if the network plugin enforces policies. The hooks may ask for its health.
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}
  ingress:
    - from:
        - podSelector:
            matchExpressions:
              - {key: app.kubernetes.io/name, operator: In, values: [{{ .Release.Name }}, {{ $name }}]}
    - from:
        - podSelector: {matchLabels: {app.kubernetes.io/name: {{ .Release.Name }}-hook}}
      ports:
        - port: 2381
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
spec:
  clusterIP: None
  # The members must find each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: {{ $name }}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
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
  # This must match MEMBERS.
  replicas: {{ int .Values.etcd.replicas }}
  podManagementPolicy: Parallel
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
      {{- $annotations := deepCopy .Values.etcd.podAnnotations }}
      {{- /* etcd reads its certificate for each connection, but its authorities only at startup. */}}
      {{- with .Values.tls.authorities }}{{ $_ := set $annotations "thalweg/authorities" (sha256sum . | trunc 16) }}{{ end }}
      {{- with $annotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "thalweg.pod" (dict "root" . "values" .Values.etcd) | nindent 6 }}
      {{- include "thalweg.spread" (dict "root" . "name" $name) | nindent 6 }}
      automountServiceAccountToken: false
      initContainers:
        {{- include "thalweg.tools" (dict "root" . "programs" (list "busybox")) | nindent 8 }}
      containers:
        - name: etcd
          image: {{ .Values.etcd.image }}
          command:
            - /tools/busybox
            - sh
            - -c
            - |
              {{- include "thalweg.script" (dict "root" . "name" "etcd.sh") | nindent 14 }}
            - start-etcd
          args:
            - --listen-client-urls=https://0.0.0.0:2379
            - --listen-peer-urls=https://0.0.0.0:2380
            # Clients and peers need the servers' certificate.
            - --client-cert-auth
            - --trusted-ca-file={{ $authority }}
            - --cert-file={{ $certificate }}
            - --key-file={{ $key }}
            - --peer-client-cert-auth
            - --peer-trusted-ca-file={{ $authority }}
            - --peer-cert-file={{ $certificate }}
            - --peer-key-file={{ $key }}
            # For the probe, which has no certificate. This port serves only health checks and metrics.
            - --listen-metrics-urls=http://0.0.0.0:2381
            # By default etcd keeps all history, until its quota is full.
            - --auto-compaction-retention=1h
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: SERVICE, value: {{ $name }}}
            - {name: MEMBERS, value: "{{ int .Values.etcd.replicas }}"}
            - {name: VOLUME, value: /var/lib/etcd}
            - {name: ETCDCTL_CACERT, value: {{ $authority }}}
            - {name: ETCDCTL_CERT, value: {{ $certificate }}}
            - {name: ETCDCTL_KEY, value: {{ $key }}}
            - {name: ETCDCTL_ENDPOINTS, value: "https://localhost:2379"}
          resources:
            {{- toYaml .Values.etcd.resources | nindent 12 }}
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
          {{- include "thalweg.containerSecurity" . | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/etcd}
            {{- include "thalweg.tlsMounts" . | nindent 12 }}
            - {name: tools, mountPath: /tools, readOnly: true}
      volumes:
        {{- include "thalweg.tlsVolumes" . | nindent 8 }}
        - {name: tools, emptyDir: {}}
  {{- include "thalweg.claim" .Values.etcd.storage | nindent 2 }}
