{{- define "rs-registry.name" -}}
{{- .Values.nameOverride | default .Chart.Name -}}
{{- end -}}

{{- define "rs-registry.fullname" -}}
{{- $name := include "rs-registry.name" . -}}
{{- $usual := ternary .Release.Name (printf "%s-%s" .Release.Name $name) (contains $name .Release.Name) -}}
{{- .Values.fullnameOverride | default $usual | trunc 40 | trimSuffix "-" -}}
{{- end -}}

{{- define "rs-registry.selectorLabels" -}}
app.kubernetes.io/name: {{ include "rs-registry.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{/* A version can have build metadata, such as the +DIGEST that Flux appends, which is not valid in a label. */}}
{{- define "rs-registry.versionLabel" -}}
{{- replace "+" "_" . | trunc 63 | trimAll "-_." -}}
{{- end -}}

{{/* Without the chart's version, so that a new chart with the same pod template restarts nothing. */}}
{{- define "rs-registry.labels" -}}
{{- $labels := include "rs-registry.selectorLabels" . | fromYaml -}}
{{- $_ := set $labels "app.kubernetes.io/version" (include "rs-registry.versionLabel" .Chart.AppVersion) -}}
{{- $_ := set $labels "app.kubernetes.io/managed-by" .Release.Service -}}
{{- merge $labels (.Values.commonLabels | default dict) | toYaml -}}
{{- end -}}

{{/* An object's metadata. Takes {root}, and optionally a name or a suffix for the full name, labels and annotations. */}}
{{- define "rs-registry.metadata" -}}
{{- $root := .root -}}
{{- $chart := include "rs-registry.versionLabel" (printf "%s-%s" $root.Chart.Name $root.Chart.Version) -}}
name: {{ .name | default (print (include "rs-registry.fullname" $root) (.suffix | default "")) | quote }}
labels:
  {{- merge (dict "helm.sh/chart" $chart) (.labels | default dict) (include "rs-registry.labels" $root | fromYaml) | toYaml | nindent 2 }}
{{- with merge (dict) (.annotations | default dict) ($root.Values.commonAnnotations | default dict) }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/* The name that leads to a pod, whether it is ready or not, whatever its address is. Takes (list $ NUMBER). */}}
{{- define "rs-registry.peerAddr" -}}
{{- $root := index . 0 -}}
{{- $fullname := include "rs-registry.fullname" $root -}}
{{- printf "%s-%d.%s-peers.%s.svc.%s:9761" $fullname (index . 1 | int) $fullname $root.Release.Namespace $root.Values.clusterDomain -}}
{{- end -}}

{{/* The id of a pod's node. Takes (list $ NUMBER). */}}
{{- define "rs-registry.nodeId" -}}
{{- $replacement := get (index . 0).Values.replacements (toString (index . 1)) | default dict -}}
{{- int (get $replacement "nodeId" | default (index . 1)) -}}
{{- end -}}

{{/* Every pod's node, as in --initial-cluster. */}}
{{- define "rs-registry.members" -}}
{{- range $number := untilStep 1 (int .Values.replicas | add1 | int) 1 -}}
{{- if gt $number 1 }},{{ end }}{{ include "rs-registry.nodeId" (list $ $number) }}={{ include "rs-registry.peerAddr" (list $ $number) }}
{{- end -}}
{{- end -}}

{{/* The settings that the chart writes itself, each with the value to change instead. Given twice, a node refuses them. */}}
{{- define "rs-registry.ownSettings" -}}
node_id: replacements
replaces: replacements
join: foundingReplicas
auto_join: foundingReplicas
initial_cluster: foundingReplicas
additional_members: replicas
data_dir: persistence
peer_addr: clusterDomain
cluster_name: clusterName
http_addr: listenHost
peer_listen_addr: listenHost
{{- if .Values.insecure }}
insecure: insecure
{{- end }}
{{- if include "rs-registry.clientSecret" $ }}
tls_cert_file: tls.clientSecret
tls_key_file: tls.clientSecret
{{- end }}
{{- if include "rs-registry.clientCA" . }}
tls_client_ca_file: tls.clientCA
{{- end }}
{{- if include "rs-registry.peerSecret" $ }}
peer_tls_cert_file: tls.peerSecret
peer_tls_key_file: tls.peerSecret
peer_tls_ca_file: tls.peerSecret
{{- end }}
{{- if include "rs-registry.authSecret" $ }}
auth_file: auth.secret
{{- end }}
{{- if .Values.eurekaPeers }}
eureka_peer: eurekaPeers
{{- end }}
{{- if .Values.webhooks }}
webhook: webhooks
{{- end }}
{{- if .Values.dns.enabled }}
dns_addr: dns.enabled
{{- end }}
{{- end -}}

{{/* Rejects inconsistent values at install time, instead of letting the pods fail to start. */}}
{{- define "rs-registry.check" -}}
{{- if lt (int .Values.replicas) (int .Values.foundingReplicas) -}}
{{- $problem := printf "replicas (%d) is below foundingReplicas (%d)" (int .Values.replicas) (int .Values.foundingReplicas) -}}
{{- if .Release.IsInstall -}}
{{- fail (printf "%s; for a new cluster, also set foundingReplicas=%d" $problem (int .Values.replicas)) -}}
{{- end -}}
{{- fail (printf "%s; a cluster keeps the pods that it was installed with. For a smaller one, restore a backup into a new release" $problem) -}}
{{- end -}}
{{- include "rs-registry.checkGenerated" . -}}
{{- $octet := `(25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)` -}}
{{- $ipv6 := `([[:xdigit:]]*:){2,7}[[:xdigit:].]*(%\d+)?` -}}
{{- if not (regexMatch (printf `^((%s\.){3}%s|%s|\[%s\])$` $octet $octet $ipv6 $ipv6) .Values.listenHost) -}}
{{- fail (printf "listenHost %q is not an IP address; use 0.0.0.0, or \"::\" for IPv6" .Values.listenHost) -}}
{{- end -}}
{{- if and .Values.probeNetworks (hasKey (.Values.settings | default dict) "probe_networks") -}}
{{- fail "probeNetworks and settings.probe_networks are both set; remove one" -}}
{{- end -}}
{{- if include "rs-registry.clientCA" . -}}
{{- $ca := .Values.tls.clientCA -}}
{{- if and $ca.secret $ca.configMap -}}
{{- fail "tls.clientCA has both secret and configMap; remove one" -}}
{{- end -}}
{{- if not (and (include "rs-registry.clientSecret" $) (include "rs-registry.authSecret" $)) -}}
{{- fail "tls.clientCA requires tls.clientSecret and auth.secret" -}}
{{- end -}}
{{- if and $ca.secret (eq $ca.secret (include "rs-registry.peerSecret" $)) (eq ($ca.key | default "ca.crt") "ca.crt") -}}
{{- fail "tls.clientCA is the CA of tls.peerSecret, so any client could act as a node; use a separate CA for clients" -}}
{{- end -}}
{{- end -}}
{{- $paths := list "auth.toml" -}}
{{- range .Values.auth.files -}}
{{- if not (include "rs-registry.authSecret" $) -}}
{{- fail "auth.files requires auth.secret" -}}
{{- end -}}
{{- $path := .path | default .key -}}
{{- if has $path $paths -}}
{{- fail (printf "auth.files: %s is already in use; set another path" $path) -}}
{{- end -}}
{{- $paths = append $paths $path -}}
{{- end -}}
{{- $ids := list -}}
{{- range $number := untilStep 1 (int .Values.replicas | add1 | int) 1 -}}
{{- $ids = append $ids (include "rs-registry.nodeId" (list $ $number)) -}}
{{- end -}}
{{- if ne (len $ids) (len (uniq $ids)) -}}
{{- fail (printf "replacements assigns the same ID to two nodes: %v" $ids) -}}
{{- end -}}
{{- range $number, $replacement := .Values.replacements -}}
{{- if has (toString (int $replacement.replaces)) $ids -}}
{{- fail (printf "replacements.%s.replaces: node %d is in use; specify the ID of the lost node" $number (int $replacement.replaces)) -}}
{{- end -}}
{{- end -}}
{{- $servers := add (len (.Values.eurekaPeers | default list)) (len (.Values.webhooks | default list)) -}}
{{- if gt $servers 16 -}}
{{- fail (printf "eurekaPeers and webhooks have %d entries; the combined maximum is 16" $servers) -}}
{{- end -}}
{{- $own := include "rs-registry.ownSettings" . | fromYaml -}}
{{- range $key, $_ := .Values.settings -}}
{{- if hasKey $own $key -}}
{{- fail (printf "settings.%s: managed by the chart; use %s instead" $key (get $own $key)) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The settings that all nodes have alike. */}}
{{- define "rs-registry.settings" -}}
{{- $host := .Values.listenHost -}}
{{- if contains ":" $host }}{{ $host = printf "[%s]" (trimAll "[]" $host) }}{{ end -}}
cluster_name = {{ .Values.clusterName | toJson }}
http_addr = "{{ $host }}:8761"
peer_listen_addr = "{{ $host }}:9761"
{{- if .Values.insecure }}
insecure = true
{{- end }}
{{- if include "rs-registry.clientSecret" $ }}
tls_cert_file = "/etc/rs-registry/client/tls.crt"
tls_key_file = "/etc/rs-registry/client/tls.key"
{{- end }}
{{- if include "rs-registry.clientCA" . }}
tls_client_ca_file = "/etc/rs-registry/client-ca/ca.crt"
{{- end }}
{{- if include "rs-registry.peerSecret" $ }}
peer_tls_cert_file = "/etc/rs-registry/peer/tls.crt"
peer_tls_key_file = "/etc/rs-registry/peer/tls.key"
peer_tls_ca_file = "/etc/rs-registry/peer/ca.crt"
{{- end }}
{{- if include "rs-registry.authSecret" $ }}
auth_file = "/etc/rs-registry/auth/auth.toml"
{{- end }}
{{- if .Values.dns.enabled }}
dns_addr = "{{ $host }}:8600"
{{- end }}
{{- $settings := deepCopy (.Values.settings | default dict) }}
{{- with include "rs-registry.probeNetworks" . | fromJsonArray }}
{{- $_ := set $settings "probe_networks" . }}
{{- end }}
{{- range $key, $value := $settings }}
{{- if not (kindIs "invalid" $value) }}
{{ $key }} = {{ $value | toJson }}
{{- end }}
{{- end }}
{{- end -}}

{{/* probeNetworks or its default, as JSON. */}}
{{- define "rs-registry.probeNetworks" -}}
{{- $isSet := or (kindIs "slice" .Values.probeNetworks) (hasKey (.Values.settings | default dict) "probe_networks") -}}
{{- if and (not $isSet) (include "rs-registry.authSecret" .) -}}
["private"]
{{- else -}}
{{- .Values.probeNetworks | default list | toJson -}}
{{- end -}}
{{- end -}}

{{/*
The Secret with the pods' configuration. New settings get a new one, so they restart the pods one by one, and a pod that
has not been replaced yet still restarts with its old settings. The member lists do not affect the name.
*/}}
{{- define "rs-registry.configSecret" -}}
{{- $checksum := print (include "rs-registry.settings" .) (include "rs-registry.servers" .) | sha256sum -}}
{{- include "rs-registry.fullname" . }}-node-config-{{ trunc 10 $checksum -}}
{{- end -}}

{{/* The servers that the cluster sends changes to; tables, which come after all other settings. */}}
{{- define "rs-registry.servers" -}}
{{- range $index, $peer := .Values.eurekaPeers }}
[[eureka_peer]]
{{- range $key, $value := pick $peer "url" "urls" }}
{{ $key }} = {{ $value | toJson }}
{{- end }}
{{- if $peer.passwordSecret }}
password_file = "/etc/rs-registry/eureka-peers/{{ $index }}/password"
{{- end }}
{{- if $peer.caSecret }}
ca_file = "/etc/rs-registry/eureka-peers/{{ $index }}/ca.crt"
{{- end }}
{{- if $peer.tokenSecret }}
token_file = "/etc/rs-registry/eureka-peers/{{ $index }}/token"
{{- end }}
{{- if $peer.certSecret }}
cert_file = "/etc/rs-registry/eureka-peers/{{ $index }}/tls.crt"
key_file = "/etc/rs-registry/eureka-peers/{{ $index }}/tls.key"
{{- end }}
{{- end }}
{{- range $index, $webhook := .Values.webhooks }}
[[webhook]]
{{- range $key, $value := pick $webhook "url" "events" "format" "applications" }}
{{ $key }} = {{ $value | toJson }}
{{- end }}
{{- with $webhook.proxyUrl }}
proxy_url = {{ . | toJson }}
{{- end }}
{{- if $webhook.includeSecrets }}
include_secrets = true
{{- end }}
{{- range $name, $key := dict "signingSecret" "secret_file" "tokenSecret" "token_file" "caSecret" "ca_file" }}
{{- if get $webhook $name }}
{{ $key }} = "/etc/rs-registry/webhooks/{{ $index }}/{{ get (include "rs-registry.webhookSecrets" $ | fromYaml) $name }}"
{{- end }}
{{- end }}
{{- end }}
{{- end -}}

{{/* What a secret of a webhook has, by the value that names it. */}}
{{- define "rs-registry.webhookSecrets" -}}
signingSecret: secret
tokenSecret: token
caSecret: ca.crt
{{- end -}}

{{/* The files of the Eureka servers, as the sources of one volume. */}}
{{- define "rs-registry.eurekaPeerFiles" -}}
{{- range $index, $peer := .Values.eurekaPeers }}
{{- if $peer.passwordSecret }}
- secret:
    name: {{ $peer.passwordSecret }}
    items: [{key: password, path: {{ $index }}/password}]
{{- end }}
{{- if $peer.caSecret }}
- secret:
    name: {{ $peer.caSecret }}
    items: [{key: ca.crt, path: {{ $index }}/ca.crt}]
{{- end }}
{{- if $peer.tokenSecret }}
- secret:
    name: {{ $peer.tokenSecret }}
    items: [{key: token, path: {{ $index }}/token}]
{{- end }}
{{- if $peer.certSecret }}
- secret:
    name: {{ $peer.certSecret }}
    items: [{key: tls.crt, path: {{ $index }}/tls.crt}, {key: tls.key, path: {{ $index }}/tls.key}]
{{- end }}
{{- end }}
{{- end -}}

{{/* The same for webhooks. */}}
{{- define "rs-registry.webhookFiles" -}}
{{- $secrets := include "rs-registry.webhookSecrets" . | fromYaml -}}
{{- range $index, $webhook := .Values.webhooks }}
{{- range $name, $key := $secrets }}
{{- if get $webhook $name }}
- secret:
    name: {{ get $webhook $name }}
    items: [{key: {{ $key }}, path: {{ $index }}/{{ $key }}}]
{{- end }}
{{- end }}
{{- end }}
{{- end -}}

{{/* One key of a Secret or ConfigMap, as a source of a projected volume. Takes {secret or configMap, key, path}. */}}
{{- define "rs-registry.fileSource" -}}
- {{ if .secret }}secret{{ else }}configMap{{ end }}:
    name: {{ .secret | default .configMap | quote }}
    items: [{key: {{ .key | quote }}, path: {{ .path | default .key | quote }}}]
{{- end -}}

{{/* The source of the client CA, or nothing. The defaults are here because --reuse-values ignores new ones in values.yaml. */}}
{{- define "rs-registry.clientCA" -}}
{{- $ca := .Values.tls.clientCA | default dict -}}
{{- if or $ca.secret $ca.configMap -}}
{{- include "rs-registry.fileSource" (dict "secret" $ca.secret "configMap" $ca.configMap "key" ($ca.key | default "ca.crt") "path" "ca.crt") -}}
{{- end -}}
{{- end -}}

{{/* The configuration file of one pod. Takes (list $ NUMBER). */}}
{{- define "rs-registry.nodeConfig" -}}
{{- $root := index . 0 -}}
{{- $number := index . 1 -}}
{{- $replacement := get $root.Values.replacements (toString $number) | default dict -}}
{{- $id := include "rs-registry.nodeId" . -}}
{{- $joins := or (not (empty $replacement)) (gt $number (int $root.Values.foundingReplicas)) -}}
node_id = {{ $id }}
# One directory per ID, so that a replacement node can reuse the volume.
data_dir = "/data/node-{{ $id }}"
peer_addr = {{ include "rs-registry.peerAddr" (list $root $number) | quote }}
{{- if $replacement.replaces }}
replaces = {{ int $replacement.replaces }}
{{- else if $joins }}
auto_join = true
{{- end }}
{{ include "rs-registry.settings" $root }}

# The nodes to contact after a disk loss, by current ID. An initial voter lists the later pods separately.
[initial_cluster]
{{- $asked := ternary $root.Values.replicas $root.Values.foundingReplicas $joins }}
{{- range $other := untilStep 1 (int $root.Values.replicas | add1 | int) 1 }}
{{- if eq $other (int $asked | add1 | int) }}

[additional_members]
{{- end }}
{{ include "rs-registry.nodeId" (list $root $other) }} = {{ include "rs-registry.peerAddr" (list $root $other) | quote }}
{{- end }}
{{- with include "rs-registry.servers" $root }}
{{ . }}
{{- end }}
{{- end -}}
