{{/*
Fragments that several pods share. Values added since chart 0.3 have their defaults in the templates too, because
"helm upgrade --reuse-values" ignores new defaults in values.yaml.
*/}}

{{- define "rs-registry.image" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end -}}

{{/* Replaces whole fields, and removes those that are null. Takes (list DEFAULTS OVERRIDES). */}}
{{- define "rs-registry.override" -}}
{{- $fields := index . 0 -}}
{{- range $key, $value := index . 1 -}}
{{- if kindIs "invalid" $value -}}
{{- $_ := unset $fields $key -}}
{{- else -}}
{{- $_ := set $fields $key $value -}}
{{- end -}}
{{- end -}}
{{- toYaml $fields -}}
{{- end -}}

{{- define "rs-registry.podSecurityContext" -}}
{{- $defaults := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") -}}
{{- if not .Values.openshift -}}
{{- $defaults = merge $defaults (dict "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532) -}}
{{- end -}}
{{- include "rs-registry.override" (list $defaults .Values.podSecurityContext) -}}
{{- end -}}

{{- define "rs-registry.securityContext" -}}
{{- $defaults := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) -}}
{{- include "rs-registry.override" (list $defaults .Values.securityContext) -}}
{{- end -}}

{{/* Empty for the namespace's default account. */}}
{{- define "rs-registry.serviceAccountName" -}}
{{- $account := .Values.serviceAccount | default dict -}}
{{- $account.name | default (ternary (include "rs-registry.fullname" .) "" (not (empty $account.create))) -}}
{{- end -}}

{{/* The pod spec fields that apply to every pod of the release. */}}
{{- define "rs-registry.commonPodSpec" -}}
enableServiceLinks: false
securityContext:
  {{- include "rs-registry.podSecurityContext" . | nindent 2 }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{- define "rs-registry.serviceAccount" -}}
automountServiceAccountToken: {{ (.Values.serviceAccount).mountToken | default false }}
{{- with include "rs-registry.serviceAccountName" . }}
serviceAccountName: {{ . | quote }}
{{- end }}
{{- end -}}

{{/*
Selects the pods of a component that is not a node. They have their own name, because the Services, the disruption
budget and the StatefulSet select on name and instance alone, and the last of these is immutable. Takes (list $ COMPONENT).
*/}}
{{- define "rs-registry.componentSelector" -}}
{{- $root := index . 0 -}}
app.kubernetes.io/name: {{ include "rs-registry.name" $root | trunc 48 }}-{{ index . 1 }}
app.kubernetes.io/instance: {{ $root.Release.Name }}
{{- end -}}

{{/* The pod metadata of such a component. A sidecar would keep a Job from completing. Takes (list $ COMPONENT). */}}
{{- define "rs-registry.componentMetadata" -}}
{{- $root := index . 0 -}}
labels:
  {{- $own := include "rs-registry.componentSelector" . | fromYaml }}
  {{- merge $own (dict "sidecar.istio.io/inject" "false") ($root.Values.commonLabels | default dict) | toYaml | nindent 2 }}
annotations:
  linkerd.io/inject: disabled
{{- end -}}

{{/* The security context and resources of a container that is not a node. */}}
{{- define "rs-registry.toolContainer" -}}
securityContext:
  {{- include "rs-registry.securityContext" . | nindent 2 }}
resources:
  {{- (.Values.tools | default dict).resources | default (dict "requests" (dict "cpu" "10m" "memory" "32Mi") "limits" (dict "memory" "256Mi")) | toYaml | nindent 2 }}
{{- end -}}

{{- define "rs-registry.busyboxImage" -}}
{{- (.Values.tools | default dict).busyboxImage | default "docker.io/library/busybox:1.37.0-musl" | quote -}}
{{- end -}}

{{/* The image has no shell. This init container, with the mounts and volumes below, gives it BusyBox and the scripts. */}}
{{- define "rs-registry.shellInitContainer" -}}
- name: install-shell
  image: {{ include "rs-registry.busyboxImage" . }}
  {{- /* Hard links, because the volume is mounted at another path later. */}}
  command: [sh, -c, "cp /bin/busybox /shell/ && /shell/busybox --install /shell"]
  {{- include "rs-registry.toolContainer" . | nindent 2 }}
  volumeMounts:
    - {name: shell, mountPath: /shell}
{{- end -}}

{{- define "rs-registry.shellMounts" -}}
- {name: shell, mountPath: /bin, readOnly: true}
- {name: scripts, mountPath: /scripts, readOnly: true}
{{- end -}}

{{- define "rs-registry.shellVolumes" -}}
- name: shell
  emptyDir: {}
- name: scripts
  configMap: {name: {{ include "rs-registry.fullname" . }}-scripts, defaultMode: 0555}
{{- end -}}

{{/* Waits for "kubectl exec". Process 1 ignores SIGTERM unless it has a handler. */}}
{{- define "rs-registry.idleCommand" -}}
[/bin/sh, -c, "trap 'exit 0' TERM; sleep 2147483647 & wait"]
{{- end -}}
