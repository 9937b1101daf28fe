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

{{- define "rs-registry.liveServiceAccount" -}}
{{- include "rs-registry.liveObject" (list . "v1" "ServiceAccount" (include "rs-registry.serviceAccountName" . | default "default")) -}}
{{- end -}}

{{/*
A Job that calls the Kubernetes API has its own account, so that the nodes do not get its permissions. It borrows the
pull secrets of theirs, which a tool that only renders the chart cannot see. Takes (list $ COMPONENT).
*/}}
{{- define "rs-registry.componentAccount" -}}
{{- $root := index . 0 -}}
serviceAccountName: {{ include "rs-registry.fullname" $root }}-{{ index . 1 }}
{{- if not $root.Values.imagePullSecrets }}
{{- with (include "rs-registry.liveServiceAccount" $root | fromJson).imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- end }}
{{- end -}}

{{/*
Another hook uses the nodes' account if it may need its pull secrets. In an upgrade, that is the account that they have
now, because a new one may not exist yet, and the deployer may not be allowed to look. Otherwise, an account that the chart
does not create is assumed to exist.
*/}}
{{- define "rs-registry.hookAccount" -}}
automountServiceAccountToken: false
{{- $name := ternary "" (include "rs-registry.serviceAccountName" .) (not (empty (.Values.serviceAccount).create)) }}
{{- with include "rs-registry.liveStatefulSet" . | fromJson }}
{{- $name = dig "spec" "template" "spec" "serviceAccountName" "" . }}
{{- end }}
{{- if and $name (not .Values.imagePullSecrets) }}
serviceAccountName: {{ $name | quote }}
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
  {{- merge $own (dict "sidecar.istio.io/inject" "false") (($root.Values.tools).podLabels | default dict) ($root.Values.commonLabels | default dict) | toYaml | nindent 2 }}
annotations:
  {{- $annotations := omit (($root.Values.tools).podAnnotations | default dict) "sidecar.istio.io/inject" }}
  {{- set $annotations "linkerd.io/inject" "disabled" | toYaml | nindent 2 }}
{{- end -}}

{{/*
"kubectl apply" does not delete hooks, and cannot change a Job or a pod, so each spec gets its own name.
Takes (list $ COMPONENT SPEC).
*/}}
{{- define "rs-registry.hookName" -}}
{{- include "rs-registry.fullname" (index . 0) }}-{{ index . 1 }}-{{ index . 2 | sha256sum | trunc 8 -}}
{{- end -}}

{{/* Takes {root, component, annotations, spec}, and optionally an input that the Job reads from another object. */}}
{{- define "rs-registry.hookJob" -}}
{{- $name := include "rs-registry.hookName" (list .root .component (print .spec .input)) -}}
{{- $annotations := merge (dict "helm.sh/hook-output-log-policy" "hook-failed") .annotations -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "rs-registry.metadata" (dict "root" .root "name" $name "annotations" $annotations) | nindent 2 }}
spec:
  ttlSecondsAfterFinished: 3600
  {{- .spec | nindent 2 }}
{{- end -}}

{{/*
antiAffinity, except that "auto" is "required" for a release that has that rule, and for one that has its own constraint
on machines, because a pod cannot have two.
*/}}
{{- define "rs-registry.antiAffinity" -}}
{{- $live := include "rs-registry.liveStatefulSet" . | fromJson -}}
{{- $isRequired := dig "spec" "template" "spec" "affinity" "podAntiAffinity" "requiredDuringSchedulingIgnoredDuringExecution" false $live -}}
{{- range .Values.topologySpreadConstraints -}}
{{- if eq .topologyKey "kubernetes.io/hostname" }}{{ $isRequired = true }}{{ end -}}
{{- end -}}
{{- if and $isRequired (eq .Values.antiAffinity "auto") }}required{{ else }}{{ .Values.antiAffinity }}{{ end -}}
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
