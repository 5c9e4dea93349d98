{{/* Refuses bad values, and names the fix. A JSON schema would only name the fault. */}}

{{- define "thalweg.validate" -}}
{{- include "thalweg.validateShape" (dict "values" (omit .Values "global") "shape" (include "thalweg.shape" . | fromYaml) "path" "") -}}
{{- include "thalweg.validateSizes" . -}}
{{- include "thalweg.validateSettings" . -}}
{{- include "thalweg.validateAccess" . -}}
{{- /* Without a cluster, as in `helm template`, every lookup is empty. */ -}}
{{- if lookup "v1" "ServiceAccount" .Release.Namespace "default" -}}
  {{- include "thalweg.validateSecrets" . -}}
  {{- include "thalweg.validateKinds" . -}}
  {{- include "thalweg.validateClaims" . -}}
  {{- include "thalweg.validateFixed" (dict "root" . "name" .Release.Name "values" .Values "path" "") -}}
  {{- include "thalweg.validateFixed" (dict "root" . "name" (print .Release.Name "-etcd") "values" .Values.etcd "path" "etcd.") -}}
{{- end -}}
{{- end }}

{{/* Every value, with its type or its choices. */}}
{{- define "thalweg.shape" -}}
image: {repository: string, tag: string, pullPolicy: [IfNotPresent, Always, Never], pullSecrets: list}
replicas: integer
settings: map
env: list
resources: map
storage: {size: size, className: string}
nodeSelector: map
tolerations: list
priorityClassName: string
podAnnotations: strings
separateNodes: boolean
terminationGracePeriodSeconds: integer
seccompProfile: string
racks: {enabled: boolean, source: [auto, pod, node]}
tls:
  secretName: string
  subject: string
  issuer: {name: string, kind: [Issuer, ClusterIssuer]}
  authorities: string
  files: {key: string, certificate: string, authority: string, listenerAuthorities: string}
logins: {method: [scram, certificate], secretName: string, acls: boolean, superUsers: list}
external: {enabled: boolean, domain: string, port: integer, type: [LoadBalancer, ClusterIP], annotations: strings, sourceRanges: list}
monitoring: {scrape: boolean, alerts: boolean, labels: strings}
etcd:
  image: string
  replicas: integer
  resources: map
  storage: {size: size, className: string}
  nodeSelector: map
  tolerations: list
  priorityClassName: string
  podAnnotations: strings
hooks: {kubectlImage: string, nodeSelector: map, tolerations: list}
{{- end }}

{{- define "thalweg.validateShape" -}}
{{- range $key, $_ := .values -}}
  {{- if not (hasKey $.shape $key) -}}
    {{- fail (printf "The chart has no value %s%s. Use one of: %s." $.path $key (keys $.shape | sortAlpha | join ", ")) -}}
  {{- end -}}
{{- end -}}
{{- range $key, $type := .shape -}}
  {{- $path := print $.path $key -}}
  {{- $value := index $.values $key -}}
  {{- $fix := "" -}}
  {{- if kindIs "slice" $type -}}
    {{- if not (has $value $type) }}{{ $fix = print "one of: " (join ", " $type) }}{{ end -}}
  {{- else if or (kindIs "map" $type) (has $type (list "map" "strings")) -}}
    {{- if not (kindIs "map" $value) -}}
      {{- $fix = "a map, or leave it out" -}}
    {{- else if kindIs "map" $type -}}
      {{- include "thalweg.validateShape" (dict "values" $value "shape" $type "path" (print $path ".")) -}}
    {{- else if eq $type "strings" -}}
      {{- range $value }}{{ if not (kindIs "string" .) }}{{ $fix = "a map of strings, with quotes or --set-string" }}{{ end }}{{ end -}}
    {{- end -}}
  {{- else if and (eq $type "integer") (not (regexMatch "^[0-9]+$" (toJson $value))) -}}
    {{- $fix = "a whole number, without quotes" -}}
  {{- else if and (eq $type "size") (not (regexMatch "^[1-9][0-9]*(\\.[0-9]+)?[MGTP]i?$" (toString $value))) -}}
    {{- $fix = "a size with a unit, such as 100Gi" -}}
  {{- else if and (eq $type "boolean") (not (kindIs "bool" $value)) -}}
    {{- $fix = "true or false, without quotes" -}}
  {{- else if and (eq $type "string") (not (kindIs "string" $value)) -}}
    {{- $fix = "a string, with quotes or --set-string" -}}
  {{- else if and (eq $type "list") (not (kindIs "slice" $value)) -}}
    {{- $fix = "a list, such as [a, b], or {a,b} with --set" -}}
  {{- end -}}
  {{- with $fix }}{{ fail (printf "%s is %s. Set it to %s." $path (toJson $value) .) }}{{ end -}}
{{- end -}}
{{- end }}

{{- define "thalweg.validateSizes" -}}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,39}$" .Release.Name) -}}
  {{- fail "The release's name is also that of its Services. Use at most 40 letters, digits and hyphens, and begin with a letter." -}}
{{- end -}}
{{- if ne (toJson (fromYaml (print "name: " .Release.Name)).name) (quote .Release.Name) -}}
  {{- fail (printf "YAML does not read %s as a string. Give the release another name." .Release.Name) -}}
{{- end -}}
{{- if lt (int .Values.replicas) 3 -}}
  {{- fail "With fewer than 3 brokers, none can stop without stopping producers or risking records. Set replicas to 3 or more." -}}
{{- end -}}
{{- if not (has (int .Values.etcd.replicas) (list 3 5)) -}}
  {{- fail "etcd must keep a majority while one member restarts. Set etcd.replicas to 3 or 5." -}}
{{- end -}}
{{- if lt (int .Values.terminationGracePeriodSeconds) 180 -}}
  {{- fail "A broker needs time to wait for the others and to shut down. Set terminationGracePeriodSeconds to 180 or more." -}}
{{- end -}}
{{- if not (regexMatch "^([^/\\s]+/)*[^/:@\\s]+$" .Values.image.repository) -}}
  {{- fail "image.repository must be a name without a tag, such as registry.example.org/thalweg. Put the tag into image.tag." -}}
{{- end -}}
{{- end }}

{{- define "thalweg.validateSettings" -}}
{{- $owned := dict
  "(BROKER|NODE)_ID" "A broker's id is its pod's ordinal"
  "BROKER_RACK" "Use racks.enabled"
  "(ADVERTISED_)?LISTENERS|LISTENER_SECURITY_PROTOCOL_MAP|INTER_BROKER_LISTENER_NAME" "Use external.* and logins.method"
  "LOG_DIRS?" "Use storage.*"
  "METRICS_LISTENER" "The probes need port 9405"
  "ETCD_(ENDPOINTS|SSL_.*)|ZOOKEEPER_CONNECT|CLUSTER_MODE|PROCESS_ROLES" "The brokers use the chart's etcd"
  "SSL_(KEYSTORE_.*|TRUSTSTORE_.*|CLIENT_AUTH)|SECURITY_INTER_BROKER_PROTOCOL|CONFIG_PROVIDERS" "Use tls.*"
  "SUPER_USERS|AUTHORIZER_CLASS_NAME|SASL_ENABLED_MECHANISMS" "Use logins.*" -}}
{{- $variables := dict -}}
{{- range $key, $value := .Values.settings -}}
  {{- if or (kindIs "map" $value) (kindIs "slice" $value) (not (regexMatch "^[a-z][-a-z0-9._]*$" $key)) -}}
    {{- $fix := "Write it as in server.properties, such as `num.partitions: 3`. With --set, put a backslash before each dot of the key." -}}
    {{- fail (printf "settings.%s is not a broker setting with one value. %s" $key $fix) -}}
  {{- end -}}
  {{- $_ := set $variables (include "thalweg.variable" $key) (printf "%s from settings" $key) -}}
{{- end -}}
{{- range .Values.env -}}
  {{- if not (and (kindIs "map" .) .name) }}{{ fail "An entry of env has no name. Write each as {name: NAME, value: VALUE}." }}{{ end -}}
  {{- if hasKey $variables .name }}{{ fail (printf "Both settings and env set %s. Remove it from env." .name) }}{{ end -}}
  {{- $_ := set $variables .name (printf "%s from env" .name) -}}
{{- end -}}
{{- range $variable, $source := $variables -}}
  {{- range $pattern, $fix := $owned -}}
    {{- if regexMatch (printf "^KAFKA_(CFG_)?(%s)$" $pattern) $variable -}}
      {{- fail (printf "Remove %s, because the chart controls it. %s." $source $fix) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- range $key, $value := .Values.settings -}}
  {{- if and (hasSuffix ".replication.factor" $key) (gt (int $value) (int $.Values.replicas)) -}}
    {{- fail (printf "%s is %d, which is more than the number of brokers. Lower it, or raise replicas." $key (int $value)) -}}
  {{- end -}}
{{- end -}}
{{- $factor := index .Values.settings "default.replication.factor" | default 1 | int -}}
{{- if le $factor (index .Values.settings "min.insync.replicas" | default 1 | int) -}}
  {{- fail "Every restart of a broker would stop producers. In settings, make default.replication.factor larger than min.insync.replicas." -}}
{{- end -}}
{{- end }}

{{- define "thalweg.validateAccess" -}}
{{- $tls := .Values.tls -}}
{{- range $key, $file := $tls.files -}}
  {{- if not (or (regexMatch "^[-._a-zA-Z0-9]+$" $file) (and (eq $key "listenerAuthorities") (not $file))) -}}
    {{- fail (printf "tls.files.%s is %q. Set it to a key of the Secret, without a directory." $key $file) -}}
  {{- end -}}
{{- end -}}
{{- if not (regexMatch "^[A-Z]+=[^;]+$" $tls.subject) -}}
  {{- fail "Set tls.subject to the subject of the servers' certificate, such as O=thalweg." -}}
{{- end -}}
{{- if regexMatch "(^|,)CN=" $tls.subject -}}
  {{- fail "etcd's gateway refuses a common name once it has users. Issue the certificate without one, and remove it from tls.subject." -}}
{{- end -}}
{{- if and $tls.authorities (or (not (contains "BEGIN CERTIFICATE" $tls.authorities)) (contains "PRIVATE KEY" $tls.authorities)) -}}
  {{- fail "tls.authorities must be certificates in PEM, without a key. Use --set-file tls.authorities=FILE." -}}
{{- end -}}
{{- if $tls.issuer.name -}}
  {{- if not (regexMatch "^O=[^,]+$" $tls.subject) }}{{ fail "With tls.issuer, set tls.subject to an organization, such as O=thalweg." }}{{ end -}}
  {{- if ne (join " " (list $tls.files.key $tls.files.certificate $tls.files.authority $tls.files.listenerAuthorities)) "tls.key tls.crt ca.crt " -}}
    {{- fail "cert-manager writes only tls.key, tls.crt and ca.crt. Remove tls.files, or tls.issuer." -}}
  {{- end -}}
{{- end -}}
{{- with .Values.logins -}}
  {{- if and (eq .method "certificate") (or (not $tls.files.listenerAuthorities) (eq $tls.files.listenerAuthorities $tls.files.authority)) -}}
    {{- $fix := "Add both authorities to the Secret as one file, and set tls.files.listenerAuthorities to its key." -}}
    {{- fail (print "Clients need an authority of their own, because etcd admits every certificate of the servers' one. " $fix) -}}
  {{- end -}}
  {{- if and (eq .method "scram") $tls.files.listenerAuthorities -}}
    {{- fail "tls.files.listenerAuthorities is for clients with certificates. Remove it, or set logins.method=certificate." -}}
  {{- end -}}
  {{- if and (eq .method "certificate") .secretName -}}
    {{- fail "logins.secretName is for passwords. Remove it, or set logins.method=scram." -}}
  {{- end -}}
  {{- range .superUsers -}}
    {{- if or (not (kindIs "string" .)) (regexMatch "^$|^User:|;" (toString .)) -}}
      {{- fail (printf "logins.superUsers has %s. List each name by itself, without `User:`." (toJson .)) -}}
    {{- end -}}
    {{- if and $.Values.logins.acls (eq $.Values.logins.method "certificate") (not (contains "=" .)) -}}
      {{- fail (printf "With certificates, a user's name is its subject. In logins.superUsers, write CN=%s." .) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- with .Values.external }}{{ if .enabled -}}
  {{- if not (regexMatch "^([a-z0-9][-a-z0-9]*\\.)+[a-z][-a-z0-9]*$" .domain) -}}
    {{- fail "A broker must know its external name before it starts. Set external.domain to a DNS domain, such as kafka.example.org." -}}
  {{- end -}}
  {{- if or (lt (int .port) 1) (gt (int .port) 65535) }}{{ fail "Set external.port to a port from 1 to 65535." }}{{ end -}}
  {{- if and (eq .type "LoadBalancer") (not .sourceRanges) -}}
    {{- fail "A load balancer may be public. Set external.sourceRanges to the clients' ranges, such as [10.0.0.0/8]." -}}
  {{- end -}}
  {{- if and (eq .type "ClusterIP") .sourceRanges -}}
    {{- fail "Only a load balancer applies external.sourceRanges. Remove it, and restrict the clients in your gateway." -}}
  {{- end -}}
{{- end }}{{ end -}}
{{- if and .Values.monitoring.alerts (not .Values.monitoring.scrape) -}}
  {{- fail "The alerts select the job of the chart's PodMonitor. Set monitoring.scrape=true." -}}
{{- end -}}
{{- end }}

{{- define "thalweg.validateSecrets" -}}
{{- $name := include "thalweg.tlsSecret" . -}}
{{- if not .Values.tls.issuer.name -}}
  {{- $secret := lookup "v1" "Secret" .Release.Namespace $name -}}
  {{- if not $secret -}}
    {{- $fix := print "Set tls.issuer.name, or create it with a certificate for: " (include "thalweg.hosts" .) -}}
    {{- fail (printf "The Secret %s does not exist. %s" $name $fix) -}}
  {{- end -}}
  {{- range $key, $file := .Values.tls.files -}}
    {{- if and $file (not (hasKey ($secret.data | default dict) $file)) (not (and (eq $key "authority") $.Values.tls.authorities)) -}}
      {{- fail (printf "The Secret %s has no key %s. Add it, or set tls.files.%s." $name $file $key) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- $name = include "thalweg.usersSecret" . -}}
{{- if and (eq .Values.logins.method "scram") (not (lookup "v1" "Secret" .Release.Namespace $name)) -}}
  {{- fail (printf "The Secret %s does not exist. Run: kubectl -n %s create secret generic %s --from-file=admin=FILE" $name .Release.Namespace $name) -}}
{{- end -}}
{{- end }}

{{- define "thalweg.validateKinds" -}}
{{- if and .Values.tls.issuer.name (not (.Capabilities.APIVersions.Has "cert-manager.io/v1")) -}}
  {{- fail "tls.issuer needs cert-manager. Install it, or remove tls.issuer and create the Secret yourself." -}}
{{- end -}}
{{- if and .Values.monitoring.scrape (not (.Capabilities.APIVersions.Has "monitoring.coreos.com/v1")) -}}
  {{- fail "monitoring.scrape needs the Prometheus Operator. Install it, or set monitoring.scrape=false and scrape port 9405 yourself." -}}
{{- end -}}
{{- end }}

{{/* What cannot change in a StatefulSet that exists. */}}
{{- define "thalweg.validateFixed" -}}
{{- with lookup "apps/v1" "StatefulSet" .root.Release.Namespace .name -}}
  {{- $claim := (first .spec.volumeClaimTemplates).spec -}}
  {{- $size := $claim.resources.requests.storage -}}
  {{- if ne (include "thalweg.bytes" $size) (include "thalweg.bytes" $.values.storage.size) -}}
    {{- fail (printf "%sstorage.size cannot change. Set it to %s, and enlarge each PersistentVolumeClaim instead." $.path $size) -}}
  {{- end -}}
  {{- if ne ($claim.storageClassName | default "") $.values.storage.className -}}
    {{- fail (printf "%sstorage.className cannot change. Set it to %q." $.path ($claim.storageClassName | default "")) -}}
  {{- end -}}
  {{- range (first .spec.template.spec.containers).env -}}
    {{- if and $.path (eq .name "MEMBERS") (ne (int .value) (int $.values.replicas)) -}}
      {{- fail (printf "etcd.replicas cannot change, because the chart adds and removes no members. Set it to %s." .value) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/* Without its StatefulSet, no hook can move replicas off the volumes that an earlier release has left. */}}
{{- define "thalweg.validateClaims" -}}
{{- range $name, $replicas := dict .Release.Name .Values.replicas (print .Release.Name "-etcd") .Values.etcd.replicas -}}
{{- if not (lookup "apps/v1" "StatefulSet" $.Release.Namespace $name) -}}
  {{- $needed := 0 -}}
  {{- range (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace "").items -}}
    {{- $ordinal := trimPrefix (printf "data-%s-" $name) .metadata.name -}}
    {{- if and (ne $ordinal .metadata.name) (regexMatch "^[0-9]+$" $ordinal) }}{{ $needed = max $needed (add1 (int $ordinal)) }}{{ end -}}
  {{- end -}}
  {{- if le (int $needed) (int $replicas) -}}
  {{- else if eq $name $.Release.Name -}}
    {{- fail (printf "The claim data-%s-%d may hold replicas. Install with replicas=%d, and scale down afterwards. Delete a claim only if its broker has been retired." $name (sub $needed 1) $needed) -}}
  {{- else -}}
    {{- fail (printf "The claim data-%s-%d belongs to a member of etcd, which would be missing from its quorum. Install with etcd.replicas=%d." $name (sub $needed 1) $needed) -}}
  {{- end -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* Kubernetes stores 1024Gi as 1Ti. */}}
{{- define "thalweg.bytes" -}}
{{- $bytes := regexFind "^[0-9.]+" . | float64 -}}
{{- $base := hasSuffix "i" . | ternary 1024 1000 -}}
{{- range until (get (dict "K" 1 "M" 2 "G" 3 "T" 4 "P" 5) (regexFind "[KMGTP]" (upper .)) | int) }}{{ $bytes = mulf $bytes $base }}{{ end -}}
{{ printf "%.0f" $bytes }}
{{- end }}
