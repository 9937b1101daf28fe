{{- $generated := include "rs-registry.generatedValues" . }}
{{- $fullname := include "rs-registry.fullname" . }}
{{- $certificateArgs := include "rs-registry.certificateArgs" . | fromJsonArray }}
{{- if $generated }}
{{- $args := list }}
{{- $suffixes := list }}
{{- if contains "tls." $generated }}
{{- $args = $certificateArgs }}
{{- $suffixes = list "ca" "tls" }}
{{- end }}
{{- if contains "auth." $generated }}
{{- $args = concat $args (list "--user-secrets" (include "rs-registry.generatedPrefix" .)) }}
{{- $suffixes = concat $suffixes (list "passwords" "users") }}
{{- end }}
{{- $name := print $fullname "-init" }}
{{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- /* A hook runs before the release's resources exist, so the Job's account is a hook too. */}}
{{- $first := merge (dict "helm.sh/hook-weight" "-1") $hook }}
{{ include "rs-registry.secretsAccount" (dict "root" . "name" $name "annotations" $first "suffixes" $suffixes "verbs" (list "get" "create" "patch")) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "rs-registry.metadata" (dict "root" . "name" $name "annotations" (merge (dict "helm.sh/hook-output-log-policy" "hook-failed") $hook)) | nindent 2 }}
spec:
  {{- include "rs-registry.secretsJob" (dict "root" . "component" "init" "args" $args) | nindent 2 }}
{{- end }}
{{- if contains "tls." $generated }}
{{- $name := print $fullname "-renew" }}
---
{{ include "rs-registry.secretsAccount" (dict "root" . "name" $name "suffixes" (list "ca" "tls") "verbs" (list "get" "patch")) }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "rs-registry.metadata" (dict "root" . "name" $name) | nindent 2 }}
spec:
  schedule: "43 3 * * *"
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      {{- include "rs-registry.secretsJob" (dict "root" . "component" "renew" "args" $certificateArgs) | nindent 6 }}
{{- end }}
