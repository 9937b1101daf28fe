{{- /* A pod that is deleted during a rollout returns with the new settings, so they must be valid before it begins. */}}
{{- if and (include "rs-registry.checksUpgrade" .) (include "rs-registry.restartsPods" .) }}
{{- $name := printf "%s-config-check" (include "rs-registry.fullname" .) }}
{{- $hook := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "rs-registry.metadata" (dict "root" . "name" $name "annotations" (merge (dict "helm.sh/hook-weight" "-1") $hook)) | nindent 2 }}
data:
  node.toml: {{ include "rs-registry.nodeConfig" (list . 1) | b64enc }}
---
{{- $spec := include "rs-registry.configCheckJob" . }}
{{ include "rs-registry.hookJob" (dict "root" . "component" "config-check" "annotations" $hook "spec" $spec "input" (include "rs-registry.configSecret" .)) }}
{{- end }}

{{- define "rs-registry.configCheckJob" -}}
backoffLimit: 0
activeDeadlineSeconds: 240
template:
  metadata:
    {{- include "rs-registry.componentMetadata" (list . "config-check") | nindent 4 }}
  spec:
    {{- include "rs-registry.commonPodSpec" . | nindent 4 }}
    {{- include "rs-registry.hookAccount" . | nindent 4 }}
    restartPolicy: Never
    containers:
      - name: config-check
        {{- include "rs-registry.image" . | nindent 8 }}
        args: [config, check, --settings-only, --config, /etc/rs-registry/node.toml]
        {{- /* A hook runs before the objects that a valueFrom may refer to exist. */}}
        {{- $literals := list }}
        {{- range .Values.extraEnv }}{{ if not .valueFrom }}{{ $literals = append $literals . }}{{ end }}{{ end }}
        env: {{ toJson $literals }}
        {{- include "rs-registry.toolContainer" . | nindent 8 }}
        volumeMounts:
          - {name: settings, mountPath: /etc/rs-registry, readOnly: true}
    volumes:
      - name: settings
        secret: {secretName: {{ include "rs-registry.fullname" . }}-config-check, defaultMode: 0440}
{{- end }}
