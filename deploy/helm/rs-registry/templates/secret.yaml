{{- include "rs-registry.check" . -}}
# Not a ConfigMap: the URLs of webhooks, Eureka peers and trace collectors can contain credentials.
apiVersion: v1
kind: Secret
metadata:
  {{- include "rs-registry.metadata" (dict "root" . "suffix" "-node-config") | nindent 2 }}
# Not stringData, from which an upgrade cannot remove keys.
data:
  {{- range $number := untilStep 1 (int .Values.replicas | add1 | int) 1 }}
  {{ include "rs-registry.fullname" $ }}-{{ $number }}.toml: {{ include "rs-registry.nodeConfig" (list $ $number) | b64enc }}
  {{- end }}
