{{/* Names and addresses that several objects share. Objects are named after the release. */}}

{{- define "thalweg.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{/* Without the patch version, so that a patch of the control plane changes no pod. */}}
{{- define "thalweg.kubectlImage" -}}
{{- $version := semver .Capabilities.KubeVersion.Version -}}
{{ .Values.hooks.kubectlImage | default (printf "registry.k8s.io/kubectl:v%d.%d.0" $version.Major $version.Minor) }}
{{- end }}

{{- define "thalweg.tlsSecret" -}}
{{ .Values.tls.secretName | default (printf "%s-tls" .Release.Name) }}
{{- end }}

{{- define "thalweg.usersSecret" -}}
{{ .Values.logins.secretName | default (printf "%s-users" .Release.Name) }}
{{- end }}

{{/* The file with the authorities of servers. */}}
{{- define "thalweg.authority" -}}
{{ if .Values.tls.authorities }}/etc/authorities/ca.crt{{ else }}/etc/kafka/secrets/{{ .Values.tls.files.authority }}{{ end }}
{{- end }}

{{/* "pod", "node", or nothing if there are no racks. */}}
{{- define "thalweg.rackSource" -}}
{{- if not .Values.racks.enabled -}}
{{- else if ne .Values.racks.source "auto" -}}
{{ .Values.racks.source }}
{{- else -}}
{{ semverCompare ">=1.35.0-0" .Capabilities.KubeVersion.Version | ternary "pod" "node" }}
{{- end -}}
{{- end }}

{{/* Prometheus' label `job`, which tells the releases apart. */}}
{{- define "thalweg.job" -}}
{{ .Release.Namespace }}/{{ .Release.Name }}
{{- end }}

{{/*
The names that the certificate needs, separated by spaces. None depends on the number of brokers. etcd admits a peer only if one of the
names resolves to its address, so the members are listed one by one.
*/}}
{{- define "thalweg.hosts" -}}
{{- $name := .Release.Name -}}
{{- $domain := printf "%s.svc" .Release.Namespace -}}
{{- range until (int .Values.etcd.replicas) }}{{ $name }}-etcd-{{ . }}.{{ $name }}-etcd {{ end -}}
*.{{ $name }}-etcd.{{ $domain }} localhost {{ $name }} {{ $name }}.{{ $domain }} *.{{ $name }}.{{ $domain }}
{{- if .Values.external.enabled }} *.{{ .Values.external.domain }}{{ end -}}
{{- end }}
