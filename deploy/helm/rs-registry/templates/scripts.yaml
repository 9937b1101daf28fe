{{- if or .Values.maintenance (.Values.backup | default dict).enabled }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "rs-registry.metadata" (dict "root" . "suffix" "-scripts") | nindent 2 }}
data:
  {{- range $path, $_ := .Files.Glob "scripts/*" }}
  {{- /* A checkout on Windows can have CRLF line endings. */}}
  {{ base $path }}: {{ $.Files.Get $path | replace "\r" "" | toJson }}
  {{- end }}
{{- end }}
