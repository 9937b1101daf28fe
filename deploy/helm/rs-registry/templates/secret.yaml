{{- include "rs-registry.check" . -}}
{{- /* Argo CD cannot look up the previous Secrets, so it must keep them until the rollout has finished. */ -}}
{{- $pruneLast := dict "argocd.argoproj.io/sync-options" "PruneLast=true" -}}
# Not a ConfigMap: the URLs of webhooks, Eureka peers and trace collectors can contain credentials.
apiVersion: v1
kind: Secret
metadata:
  {{- include "rs-registry.metadata" (dict "root" . "name" (include "rs-registry.configSecret" .) "annotations" $pruneLast) | nindent 2 }}
# Not stringData, from which an upgrade cannot remove keys.
data:
  {{- range $number := untilStep 1 (int .Values.replicas | add1 | int) 1 }}
  {{ include "rs-registry.fullname" $ }}-{{ $number }}.toml: {{ include "rs-registry.nodeConfig" (list $ $number) | b64enc }}
  {{- end }}
{{- range $name := include "rs-registry.previousConfigSecrets" . | splitList " " | compact }}
{{- with (include "rs-registry.liveObject" (list $ "v1" "Secret" $name) | fromJson).data }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "rs-registry.metadata" (dict "root" $ "name" $name "annotations" $pruneLast) | nindent 2 }}
data:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
