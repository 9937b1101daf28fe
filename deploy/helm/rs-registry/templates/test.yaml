{{- $spec := include "rs-registry.testPod" . -}}
apiVersion: v1
kind: Pod
metadata:
  {{- $pod := include "rs-registry.componentMetadata" (list . "test") | fromYaml }}
  {{- $annotations := merge (dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation") $pod.annotations }}
  {{- $name := include "rs-registry.hookName" (list . "test" $spec) }}
  {{- include "rs-registry.metadata" (dict "root" . "name" $name "labels" $pod.labels "annotations" $annotations) | nindent 2 }}
spec:
  {{- $spec | nindent 2 }}

{{- define "rs-registry.testPod" -}}
{{ include "rs-registry.commonPodSpec" . }}
{{ include "rs-registry.hookAccount" . }}
restartPolicy: Never
{{- $args := list "cluster" "wait-healthy" "--timeout" "2m" }}
{{- if include "rs-registry.cliIsAuthorized" . }}
{{- /* A volume from an earlier release can hold a healthy cluster that lacks the other pods. */}}
{{- range $index := until (int .Values.replicas) }}
{{- $args = concat $args (list "--member" (include "rs-registry.nodeId" (list $ (add1 $index)))) }}
{{- end }}
{{- else }}
{{- /* `health` accepts any one of its URLs, and "helm test --logs" supports only one regular container. */}}
{{- $urls := include "rs-registry.cliUrls" . | splitList "," }}
{{- $args = list "health" "--urls" (last $urls) }}
{{- with initial $urls }}
initContainers:
  {{- range $index, $url := . }}
  - name: test-{{ add1 $index }}
    args: {{ list "health" "--urls" $url | toJson }}
    {{- include "rs-registry.testContainer" $ | nindent 4 }}
  {{- end }}
{{- end }}
{{- end }}
containers:
  - name: test
    args: {{ toJson $args }}
    {{- include "rs-registry.testContainer" . | nindent 4 }}
volumes:
  {{- include "rs-registry.cliVolume" . | nindent 2 }}
{{- end }}

{{- define "rs-registry.testContainer" -}}
{{ include "rs-registry.image" . }}
env:
  {{- include "rs-registry.cliEnv" . | nindent 2 }}
{{ include "rs-registry.toolContainer" . }}
volumeMounts:
  {{- include "rs-registry.cliMount" . | nindent 2 }}
{{- end }}
