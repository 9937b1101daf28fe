{{- $check := .Values.upgradeCheck | default dict }}
{{- if and $check.hook (include "rs-registry.checksUpgrade" .) }}
{{- $name := printf "%s-upgrade-check" (include "rs-registry.fullname" .) }}
{{- $hook := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- /* A hook runs before the release's resources exist, so the Job's account is a hook too. */}}
{{- $first := dict "root" . "name" $name "annotations" (merge (dict "helm.sh/hook-weight" "-1") $hook) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "rs-registry.metadata" $first | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "rs-registry.metadata" $first | nindent 2 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "rs-registry.metadata" $first | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}
---
{{- $spec := include "rs-registry.upgradeCheckJob" . }}
{{ include "rs-registry.hookJob" (dict "root" . "component" "upgrade-check" "annotations" $hook "spec" $spec) }}
{{- end }}

{{- define "rs-registry.upgradeCheckJob" -}}
backoffLimit: 0
activeDeadlineSeconds: 240
template:
  metadata:
    {{- include "rs-registry.componentMetadata" (list . "upgrade-check") | nindent 4 }}
  spec:
    {{- include "rs-registry.commonPodSpec" . | nindent 4 }}
    {{- include "rs-registry.componentAccount" (list . "upgrade-check") | nindent 4 }}
    restartPolicy: Never
    containers:
      - name: kubectl
        {{- $version := regexFind "[0-9]+\\.[0-9]+" .Capabilities.KubeVersion.Version }}
        image: {{ (.Values.tools | default dict).kubectlImage | default (printf "registry.k8s.io/kubectl:v%s.0" $version) | quote }}
        {{- /* Unlike a name, a selector that matches nothing succeeds. Argo CD runs this hook on the first sync too. */}}
        command:
          - kubectl
          - rollout
          - status
          - statefulset
          - --namespace={{ .Release.Namespace }}
          - --selector=app.kubernetes.io/name={{ include "rs-registry.name" . }},app.kubernetes.io/instance={{ .Release.Name }}
          - --timeout=60s
        {{- include "rs-registry.toolContainer" . | nindent 8 }}
{{- end }}
