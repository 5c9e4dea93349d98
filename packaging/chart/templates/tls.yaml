{{- with .Values.tls.authorities }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $.Release.Name }}-authorities
data:
  ca.crt: {{ quote . }}
{{- end }}
{{- if .Values.tls.issuer.name }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ .Release.Name }}
spec:
  secretName: {{ include "thalweg.tlsSecret" . }}
  issuerRef: {name: {{ quote .Values.tls.issuer.name }}, kind: {{ .Values.tls.issuer.kind }}}
  subject:
    organizations: [{{ trimPrefix "O=" .Values.tls.subject | quote }}]
  dnsNames: {{ include "thalweg.hosts" . | splitList " " | toJson }}
  # Brokers and etcd members are each other's clients.
  usages: [digital signature, key encipherment, server auth, client auth]
  privateKey: {rotationPolicy: Always}
{{- end }}
