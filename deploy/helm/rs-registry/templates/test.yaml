apiVersion: v1
kind: Pod
metadata:
  {{- $pod := include "rs-registry.componentMetadata" (list . "test") | fromYaml }}
  {{- $annotations := merge (dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation") $pod.annotations }}
  {{- include "rs-registry.metadata" (dict "root" . "suffix" "-test" "labels" $pod.labels "annotations" $annotations) | nindent 2 }}
spec:
  {{- include "rs-registry.commonPodSpec" . | nindent 2 }}
  automountServiceAccountToken: false
  restartPolicy: Never
  containers:
    - name: test
      {{- include "rs-registry.image" . | nindent 6 }}
      {{- if include "rs-registry.cliIsAuthorized" . }}
      args: [cluster, wait-healthy, --timeout, 2m]
      {{- else }}
      args: [health]
      {{- end }}
      env:
        {{- include "rs-registry.cliEnv" . | nindent 8 }}
      {{- include "rs-registry.toolContainer" . | nindent 6 }}
      volumeMounts:
        {{- include "rs-registry.cliMount" . | nindent 8 }}
  volumes:
    {{- include "rs-registry.cliVolume" . | nindent 4 }}
