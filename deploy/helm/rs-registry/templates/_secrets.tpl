{{/*
Unless insecure is set, a Job generates each TLS or auth Secret that the values do not name. The chart does not own those
Secrets, so no Helm command or GitOps tool replaces or deletes them.
*/}}

{{- define "rs-registry.generatedPrefix" -}}
{{- include "rs-registry.fullname" . }}-auto
{{- end -}}

{{/* The values that are left to generated Secrets, separated by spaces. */}}
{{- define "rs-registry.generatedValues" -}}
{{- if not .Values.insecure -}}
{{- $names := list -}}
{{- if not .Values.tls.clientSecret }}{{ $names = append $names "tls.clientSecret" }}{{ end -}}
{{- if not .Values.tls.peerSecret }}{{ $names = append $names "tls.peerSecret" }}{{ end -}}
{{- if not .Values.auth.secret }}{{ $names = append $names "auth.secret" }}{{ end -}}
{{- join " " $names -}}
{{- end -}}
{{- end -}}

{{/* Each of these is a Secret's name, or nothing if the feature is off. */}}
{{- define "rs-registry.clientSecret" -}}
{{- .Values.tls.clientSecret | default (ternary "" (print (include "rs-registry.generatedPrefix" .) "-tls") .Values.insecure) -}}
{{- end -}}

{{- define "rs-registry.peerSecret" -}}
{{- .Values.tls.peerSecret | default (ternary "" (print (include "rs-registry.generatedPrefix" .) "-tls") .Values.insecure) -}}
{{- end -}}

{{- define "rs-registry.authSecret" -}}
{{- .Values.auth.secret | default (ternary "" (print (include "rs-registry.generatedPrefix" .) "-users") .Values.insecure) -}}
{{- end -}}

{{/* Catches an upgrade without --reuse-values, which would cut off every client. */}}
{{- define "rs-registry.checkGenerated" -}}
{{- $live := include "rs-registry.liveStatefulSet" . | fromJson -}}
{{- if and $live (ne (int (.Values.upgradeCheck).skipRevision) (int .Release.Revision)) -}}
{{- $before := dig "metadata" "annotations" "rs-registry/generated" "" $live | splitList " " -}}
{{- range include "rs-registry.generatedValues" . | splitList " " | compact -}}
{{- if not (has . $before) -}}
{{- fail (printf "%s is not set, so this upgrade would switch the cluster to generated credentials, and cut off its clients. Pass --reuse-values or your values file, or, to switch, add --set upgradeCheck.skipRevision=%d" . (int $.Release.Revision)) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The arguments of `init` that create or renew the certificate, as JSON. */}}
{{- define "rs-registry.certificateArgs" -}}
{{- $fullname := include "rs-registry.fullname" . -}}
{{- $namespace := .Release.Namespace -}}
{{- $names := list $fullname -}}
{{- range list $namespace (print $namespace ".svc") (print $namespace ".svc." .Values.clusterDomain) -}}
{{- $names = concat $names (list (print $fullname "." .) (print "*." $fullname "-peers." .)) -}}
{{- end -}}
{{- $names = concat $names (.Values.tls.extraNames | default list) -}}
{{- list "--tls-secrets" (include "rs-registry.generatedPrefix" .) "--san" (join "," $names) | toJson -}}
{{- end -}}

{{/* An account with access to some of the generated Secrets. Takes {root, name, annotations, suffixes, verbs}. */}}
{{- define "rs-registry.secretsAccount" -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "rs-registry.metadata" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "rs-registry.metadata" . | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: {{ toJson .verbs }}
    resourceNames:
      {{- range .suffixes }}
      - {{ include "rs-registry.generatedPrefix" $.root }}-{{ . }}
      {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "rs-registry.metadata" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .name }}}
subjects:
  - {kind: ServiceAccount, name: {{ .name }}, namespace: {{ .root.Release.Namespace | quote }}}
{{- end -}}

{{/* The spec of a Job that runs `init`. Takes {root, component, args}. */}}
{{- define "rs-registry.secretsJob" -}}
backoffLimit: 2
activeDeadlineSeconds: 240
template:
  metadata:
    {{- include "rs-registry.componentMetadata" (list .root .component) | nindent 4 }}
  spec:
    {{- include "rs-registry.commonPodSpec" .root | nindent 4 }}
    {{- include "rs-registry.componentAccount" (list .root .component) | nindent 4 }}
    restartPolicy: Never
    containers:
      - name: {{ .component }}
        {{- include "rs-registry.image" .root | nindent 8 }}
        args: {{ prepend .args "init" | toJson }}
        {{- /* Argo CD would prune a Secret that has the release's instance label. */}}
        {{- $labels := omit (.root.Values.commonLabels | default dict) "app.kubernetes.io/instance" }}
        env:
          - name: SECRET_METADATA
            value: {{ dict "labels" $labels "annotations" (.root.Values.commonAnnotations | default dict) | toJson | quote }}
        {{- include "rs-registry.toolContainer" .root | nindent 8 }}
{{- end -}}
