{{/* How the pods that run the CLI, for backups and for "helm test", reach the nodes. The values are under backup. */}}

{{/* The files that the CLI needs, as a JSON list of {variable, secret, key}. */}}
{{- define "rs-registry.cliFiles" -}}
{{- $backup := .Values.backup | default dict -}}
{{- $password := dict "variable" "PASSWORD" "key" "password" "secret" $backup.passwordSecret -}}
{{- if and (contains "auth." (include "rs-registry.generatedValues" .)) (not (or $backup.passwordSecret $backup.tokenSecret $backup.certSecret)) -}}
{{- $password = dict "variable" "PASSWORD" "key" "admin" "secret" (print (include "rs-registry.generatedPrefix" .) "-passwords") -}}
{{- end -}}
{{- /* Only these keys are mounted: the default CA shares its Secret with the nodes' private key. */ -}}
{{- $files := list -}}
{{- range list
  (dict "variable" "CA" "key" "ca.crt" "secret" (and (not $backup.systemCA) ($backup.caSecret | default (include "rs-registry.clientSecret" .))))
  $password
  (dict "variable" "TOKEN" "key" "token" "secret" $backup.tokenSecret)
  (dict "variable" "CERT" "key" "tls.crt" "secret" $backup.certSecret)
  (dict "variable" "KEY" "key" "tls.key" "secret" $backup.certSecret) -}}
{{- if .secret }}{{ $files = append $files . }}{{ end -}}
{{- end -}}
{{- toJson $files -}}
{{- end -}}

{{/* "true" if the CLI has credentials, or needs none. */}}
{{- define "rs-registry.cliIsAuthorized" -}}
{{- $authorized := not (include "rs-registry.authSecret" .) -}}
{{- range include "rs-registry.cliFiles" . | fromJsonArray -}}
{{- if ne .variable "CA" }}{{ $authorized = true }}{{ end -}}
{{- end -}}
{{- if $authorized }}true{{ end -}}
{{- end -}}

{{- define "rs-registry.cliUrls" -}}
{{- $backup := .Values.backup | default dict -}}
{{- $fullname := include "rs-registry.fullname" . -}}
{{- $files := include "rs-registry.cliFiles" . | fromJsonArray -}}
{{- $scheme := ternary "https" "http" (not (empty (include "rs-registry.clientSecret" .))) -}}
{{- $user := "" -}}
{{- range $files -}}
{{- if eq .variable "PASSWORD" }}{{ $user = printf "%s@" ($backup.user | default "admin" | urlquery | replace "+" "%20") }}{{ end -}}
{{- end -}}
{{- $hosts := list -}}
{{- range $index := until (int .Values.replicas) -}}
{{- $hosts = append $hosts (printf "%s-%d.%s-peers.%s:8761" $fullname (add1 $index) $fullname $.Release.Namespace) -}}
{{- end -}}
{{- $urls := list -}}
{{- range $backup.hosts | default $hosts -}}
{{- $urls = append $urls (printf "%s://%s%s" $scheme $user .) -}}
{{- end -}}
{{- join "," $urls -}}
{{- end -}}

{{- define "rs-registry.cliEnv" -}}
- {name: RS_REGISTRY_URLS, value: {{ include "rs-registry.cliUrls" . | quote }}}
{{- range include "rs-registry.cliFiles" . | fromJsonArray }}
- {name: RS_REGISTRY_{{ .variable }}_FILE, value: /etc/rs-registry/credentials/{{ .key }}}
{{- end }}
{{- end -}}

{{- define "rs-registry.cliMount" -}}
- {name: credentials, mountPath: /etc/rs-registry/credentials, readOnly: true}
{{- end -}}

{{- define "rs-registry.cliVolume" -}}
- name: credentials
  projected:
    defaultMode: 0440
    {{- with include "rs-registry.cliFiles" . | fromJsonArray }}
    sources:
      {{- range . }}
      {{- include "rs-registry.fileSource" . | nindent 6 }}
      {{- end }}
    {{- end }}
{{- end -}}
