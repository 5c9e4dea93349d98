{{- if .Values.external.enabled -}}
{{- $external := .Values.external -}}
{{- $name := .Release.Name -}}
{{- /* -1 stands for the bootstrap Service. */ -}}
{{- range $id := untilStep -1 (int .Values.replicas) 1 }}
{{- $host := lt $id 0 | ternary $name (printf "%s-%d" $name $id) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $host }}-external
  annotations:
    {{- $annotations := deepCopy $external.annotations }}
    {{- if eq $external.type "LoadBalancer" }}
    {{- $_ := set $annotations "external-dns.alpha.kubernetes.io/hostname" (printf "%s.%s" $host $external.domain) }}
    {{- end }}
    {{- toYaml $annotations | nindent 4 }}
spec:
  type: {{ $external.type }}
  {{- if eq $external.type "LoadBalancer" }}
  loadBalancerSourceRanges: {{ toJson $external.sourceRanges }}
  # ACLs, connection limits and the log need the client's own address.
  externalTrafficPolicy: Local
  {{- end }}
  # A broker that is not ready may lead partitions, and during an outage of etcd none is ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: {{ $name }}
    {{- if ge $id 0 }}
    statefulset.kubernetes.io/pod-name: {{ $host }}
    {{- end }}
  ports:
    - {name: external, port: {{ int $external.port }}, targetPort: external}
{{- end }}
{{- end }}
