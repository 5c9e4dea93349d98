{{- $job := include "thalweg.job" . -}}
{{- if .Values.monitoring.scrape }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ .Release.Name }}
  podMetricsEndpoints:
    - port: metrics
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ quote $job }}}
        # A pod's address changes with each restart.
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .Values.monitoring.alerts }}
{{- $alerts := .Files.Get "files/alerts.yml" | fromYaml }}
{{- /* Each release has its own copy of the rules, so every selector gets the release's job. */}}
{{- $matcher := printf "job=%q" $job }}
{{- range $alerts.groups }}
{{- range .rules }}
{{- $expr := replace "job=\"thalweg\"" $matcher .expr }}
{{- $expr = regexReplaceAll "\\b(thalweg_\\w+)\\{" $expr (printf "${1}{%s, " $matcher) }}
{{- $expr = regexReplaceAll "\\b(thalweg_\\w+)([^\\w{]|$)" $expr (printf "${1}{%s}${2}" $matcher) }}
{{- $_ := set . "expr" $expr }}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  {{- toYaml $alerts | nindent 2 }}
{{- end }}
