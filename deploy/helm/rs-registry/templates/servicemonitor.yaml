{{- if .Values.serviceMonitor.enabled }}
{{- $fullname := include "rs-registry.fullname" . }}
{{- $generated := include "rs-registry.generatedValues" . }}
{{- $prefix := include "rs-registry.generatedPrefix" . }}
{{- $overrides := .Values.serviceMonitor.endpoint | default dict }}
{{- $scheme := ternary "https" "http" (not (empty (include "rs-registry.clientSecret" .))) }}
{{- $endpoint := dict "port" "http" "path" "/metrics" "interval" .Values.serviceMonitor.interval "scheme" $scheme }}
{{- if contains "tls.clientSecret" $generated }}
{{- /* Prometheus connects to the pods' addresses, which the certificate does not cover. */}}
{{- $ca := dict "secret" (dict "name" (print $prefix "-tls") "key" "ca.crt") }}
{{- $_ := set $endpoint "tlsConfig" (dict "ca" $ca "serverName" (print $fullname "." .Release.Namespace)) }}
{{- end }}
{{- $credentials := pick $overrides "authorization" "basicAuth" "bearerTokenFile" "bearerTokenSecret" "oauth2" }}
{{- $certificate := pick ($overrides.tlsConfig | default dict) "cert" "certFile" }}
{{- if and (contains "auth.secret" $generated) (not $credentials) (not $certificate) }}
{{- $username := dict "name" (print $fullname "-metrics-user") "key" "username" }}
{{- $_ := set $endpoint "basicAuth" (dict "username" $username "password" (dict "name" (print $prefix "-passwords") "key" "apps")) }}
# A ServiceMonitor can read a user name only from a Secret.
apiVersion: v1
kind: Secret
metadata:
  {{- include "rs-registry.metadata" (dict "root" . "name" $username.name) | nindent 2 }}
data:
  username: {{ b64enc "apps" }}
---
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "rs-registry.metadata" (dict "root" . "labels" .Values.serviceMonitor.labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "rs-registry.selectorLabels" . | nindent 6 }}
      app.kubernetes.io/component: peers
  endpoints:
    - {{- include "rs-registry.override" (list $endpoint $overrides) | nindent 6 }}
{{- end }}
