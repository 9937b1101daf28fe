{{/*
With Parallel pod management, a rolling update deletes a healthy pod even if another one is down, which loses the quorum.
The check reads the pods' readiness from the Kubernetes API instead of querying the nodes, so it does not depend on their
version, TLS, credentials or NetworkPolicy, any of which the upgrade may be changing. Rollbacks are not checked: Helm
does not render them, and they have no values with which to skip a check.
*/}}

{{/* "true", or nothing if this release skips the check. */}}
{{- define "rs-registry.checksUpgrade" -}}
{{- $check := .Values.upgradeCheck | default dict -}}
{{- $skipped := and $check.skipRevision (eq (int $check.skipRevision) (int .Release.Revision)) -}}
{{- if and (dig "enabled" true $check) (not $skipped) (not .Values.maintenance) }}true{{ end -}}
{{- end -}}

{{/* A live object as JSON, which is empty without a cluster. Takes (list $ API_VERSION KIND NAME). */}}
{{- define "rs-registry.liveObject" -}}
{{- lookup (index . 1) (index . 2) (index . 0).Release.Namespace (index . 3) | toJson -}}
{{- end -}}

{{- define "rs-registry.liveStatefulSet" -}}
{{- include "rs-registry.liveObject" (list . "apps/v1" "StatefulSet" (include "rs-registry.fullname" .)) -}}
{{- end -}}

{{- define "rs-registry.liveConfigSecret" -}}
{{- range dig "spec" "template" "spec" "volumes" list (include "rs-registry.liveStatefulSet" . | fromJson) -}}
{{- if eq .name "settings" }}{{ dig "secret" "secretName" "" . }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* The names of the earlier configuration Secrets that a pod may still use, separated by spaces. */}}
{{- define "rs-registry.previousConfigSecrets" -}}
{{- $live := include "rs-registry.liveStatefulSet" . | fromJson -}}
{{- $names := list (include "rs-registry.liveConfigSecret" .) -}}
{{- if ne (dig "status" "currentRevision" "" $live) (dig "status" "updateRevision" "" $live) -}}
{{- $names = concat $names (dig "metadata" "annotations" "rs-registry/previous-configs" "" $live | splitList " ") -}}
{{- end -}}
{{- without $names "" (include "rs-registry.configSecret" .) | uniq | join " " -}}
{{- end -}}

{{- define "rs-registry.podTemplateChecksum" -}}
{{- include "rs-registry.podTemplate" . | fromYaml | toJson | sha256sum -}}
{{- end -}}

{{/* "true" if this release changes the pods, and also if it is rendered without a cluster. */}}
{{- define "rs-registry.restartsPods" -}}
{{- $live := include "rs-registry.liveStatefulSet" . | fromJson -}}
{{- if ne (dig "metadata" "annotations" "rs-registry/pod-template" "" $live) (include "rs-registry.podTemplateChecksum" .) }}true{{ end -}}
{{- end -}}

{{/* Fails if the upgrade would restart pods while one is unavailable. */}}
{{- define "rs-registry.checkUpgrade" -}}
{{- $root := . -}}
{{- if and $root.Release.IsUpgrade (include "rs-registry.checksUpgrade" $root) -}}
{{- $fullname := include "rs-registry.fullname" $root -}}
{{- $live := include "rs-registry.liveStatefulSet" $root | fromJson -}}
{{- $inMaintenance := dig "spec" "template" "metadata" "annotations" "rs-registry/maintenance" "" $live -}}
{{- if and (include "rs-registry.restartsPods" $root) (not $inMaintenance) -}}
{{- $replicas := dig "spec" "replicas" 0 $live | int -}}
{{- $unavailable := list -}}
{{- range $index := until $replicas -}}
{{- $name := printf "%s-%d" $fullname (add1 $index) -}}
{{- $pod := include "rs-registry.liveObject" (list $root "v1" "Pod" $name) | fromJson -}}
{{- $ready := false -}}
{{- range dig "status" "conditions" list $pod -}}
{{- if eq .type "Ready" }}{{ $ready = eq .status "True" }}{{ end -}}
{{- end -}}
{{- if or (not $ready) (dig "metadata" "deletionTimestamp" "" $pod) -}}
{{- $unavailable = append $unavailable $name -}}
{{- end -}}
{{- end -}}
{{- /* If no pod is ready, there is no quorum to lose. */ -}}
{{- if and $unavailable (lt (len $unavailable) $replicas) -}}
{{- fail (printf "this upgrade restarts the pods, and could lose the quorum because these are not ready: %s. Repair them first, or, if this upgrade is the repair, add --set upgradeCheck.skipRevision=%d" (join ", " $unavailable) (int $root.Release.Revision)) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
