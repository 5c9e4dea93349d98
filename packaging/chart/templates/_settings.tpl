{{/* The brokers' settings, as variables. */}}

{{/* How brokers and their clients log in. It is part of the pod's template, so that an outdated pod restarts as it was. */}}
{{- define "thalweg.login" -}}
{{- $files := .Values.tls.files -}}
{{- $secret := "/etc/kafka/secrets" -}}
KAFKA_SECURITY_INTER_BROKER_PROTOCOL: SSL
KAFKA_SSL_CLIENT_AUTH: required
KAFKA_SSL_KEYSTORE_TYPE: PEM
{{- if eq $files.key $files.certificate }}
KAFKA_SSL_KEYSTORE_LOCATION: {{ $secret }}/{{ $files.key }}
{{- else }}
KAFKA_CONFIG_PROVIDERS_DIR_CLASS: org.apache.kafka.common.config.provider.DirectoryConfigProvider
KAFKA_CONFIG_PROVIDERS: dir
KAFKA_SSL_KEYSTORE_KEY: ${dir:{{ $secret }}:{{ $files.key }}}
KAFKA_SSL_KEYSTORE_CERTIFICATE_CHAIN: ${dir:{{ $secret }}:{{ $files.certificate }}}
KAFKA_ETCD_SSL_KEY_LOCATION: {{ $secret }}/{{ $files.key }}
{{- end }}
KAFKA_SSL_TRUSTSTORE_TYPE: PEM
{{- if eq .Values.logins.method "scram" }}
KAFKA_SSL_TRUSTSTORE_LOCATION: {{ include "thalweg.authority" . }}
KAFKA_SASL_ENABLED_MECHANISMS: SCRAM-SHA-512
{{- else }}
KAFKA_SSL_TRUSTSTORE_LOCATION: {{ $secret }}/{{ $files.listenerAuthorities }}
{{- end }}
KAFKA_ETCD_SSL_KEYSTORE_TYPE: PEM
KAFKA_ETCD_SSL_KEYSTORE_LOCATION: {{ $secret }}/{{ $files.certificate }}
KAFKA_ETCD_SSL_TRUSTSTORE_TYPE: PEM
KAFKA_ETCD_SSL_TRUSTSTORE_LOCATION: {{ include "thalweg.authority" . }}
{{- if .Values.logins.acls }}
KAFKA_AUTHORIZER_CLASS_NAME: org.apache.kafka.metadata.authorizer.StandardAuthorizer
KAFKA_SUPER_USERS: {{ prepend .Values.logins.superUsers .Values.tls.subject | join ";User:" | print "User:" | quote }}
{{- end }}
{{- end }}

{{- define "thalweg.listeners" -}}
{{- $host := printf "$(POD_NAME).%s.$(POD_NAMESPACE).svc" .Release.Name -}}
{{- $listeners := list "SSL://:9092" -}}
{{- $advertised := list (printf "SSL://%s:9092" $host) -}}
{{- $protocol := "SSL" -}}
{{- if eq .Values.logins.method "scram" -}}
  {{- $protocol = "SASL_SSL" -}}
  {{- $listeners = append $listeners "SASL_SSL://:9093" -}}
  {{- $advertised = append $advertised (printf "SASL_SSL://%s:9093" $host) -}}
{{- end -}}
{{- with .Values.external }}{{ if .enabled -}}
  {{- $listeners = append $listeners "EXTERNAL://:9094" -}}
  {{- $advertised = append $advertised (printf "EXTERNAL://$(POD_NAME).%s:%d" .domain (int .port)) -}}
{{- end }}{{ end -}}
- {name: KAFKA_LISTENERS, value: {{ join "," $listeners | quote }}}
- {name: KAFKA_ADVERTISED_LISTENERS, value: {{ join "," $advertised | quote }}}
{{- if .Values.external.enabled }}
- {name: KAFKA_LISTENER_SECURITY_PROTOCOL_MAP, value: "SSL:SSL,SASL_SSL:SASL_SSL,EXTERNAL:{{ $protocol }}"}
{{- end }}
{{- end }}

{{- define "thalweg.variable" -}}
KAFKA_{{ . | replace "_" "__" | replace "-" "___" | replace "." "_" | upper }}
{{- end }}

{{/* YAML's numbers are floats, which would be printed as 6.048e+08. The broker reads escapes, and Kubernetes expands $(NAME). */}}
{{- define "thalweg.settings" -}}
{{- range $key, $value := .Values.settings }}
{{- $text := toString $value }}
{{- if and (kindIs "float64" $value) (eq (floor $value) $value) }}{{ $text = printf "%.0f" $value }}{{ end }}
{{- if not (kindIs "invalid" $value) }}
- {name: {{ include "thalweg.variable" $key }}, value: {{ $text | replace "\\" "\\\\" | replace "$" "$$" | quote }}}
{{- end }}
{{- end }}
{{- end }}
