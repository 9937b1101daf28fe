{{- $generated := include "rs-registry.generatedValues" . }}
{{- $fullname := include "rs-registry.fullname" . }}
{{- if $generated }}
{{- $args := list }}
{{- $suffixes := list }}
{{- if contains "tls." $generated }}
{{- $args = include "rs-registry.certificateArgs" . | fromJsonArray }}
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
{{- $spec := include "rs-registry.secretsJob" (dict "root" . "component" "init" "args" $args) }}
{{ include "rs-registry.hookJob" (dict "root" . "component" "init" "annotations" $hook "spec" $spec) }}
{{- /* Renews the certificate and checks the passwords. rotate.sh runs it with one more argument. */}}
{{- $name = print $fullname "-renew" }}
---
{{ include "rs-registry.secretsAccount" (dict "root" . "name" $name "suffixes" $suffixes "verbs" (list "get" "patch")) }}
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
      {{- include "rs-registry.secretsJob" (dict "root" . "component" "renew" "args" $args) | nindent 6 }}
{{- end }}
