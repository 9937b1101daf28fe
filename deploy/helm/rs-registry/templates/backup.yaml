{{- $backup := .Values.backup | default dict }}
{{- if $backup.enabled }}
{{- $fullname := include "rs-registry.fullname" . }}
{{- $claim := required "backup.enabled requires backup.existingClaim, a PersistentVolumeClaim for the backups" $backup.existingClaim }}
{{- if and .Values.auth.secret (not (or $backup.passwordSecret $backup.tokenSecret $backup.certSecret)) }}
{{- fail "backups need the admin role: set backup.passwordSecret, backup.tokenSecret or backup.certSecret" }}
{{- end }}
{{- if and $backup.certSecret (not (include "rs-registry.clientCA" .)) }}
{{- fail "backup.certSecret requires tls.clientCA" }}
{{- end }}
{{- $scheme := ternary "https" "http" (not (empty .Values.tls.clientSecret)) }}
{{- $user := ternary (printf "%s@" ($backup.user | default "admin" | urlquery | replace "+" "%20")) "" (not (empty $backup.passwordSecret)) }}
{{- $hosts := list }}
{{- range $index := until (int .Values.replicas) }}
{{- $hosts = append $hosts (printf "%s-%d.%s-peers.%s:8761" $fullname (add1 $index) $fullname $.Release.Namespace) }}
{{- end }}
{{- $urls := list }}
{{- range $backup.hosts | default $hosts }}
{{- $urls = append $urls (printf "%s://%s%s" $scheme $user .) }}
{{- end }}
{{- /* Only these keys are mounted: the default CA shares its Secret with the nodes' private key. */}}
{{- $files := list }}
{{- range list
  (dict "variable" "CA" "key" "ca.crt" "secret" (and (not $backup.systemCA) ($backup.caSecret | default .Values.tls.clientSecret)))
  (dict "variable" "PASSWORD" "key" "password" "secret" $backup.passwordSecret)
  (dict "variable" "TOKEN" "key" "token" "secret" $backup.tokenSecret)
  (dict "variable" "CERT" "key" "tls.crt" "secret" $backup.certSecret)
  (dict "variable" "KEY" "key" "tls.key" "secret" $backup.certSecret) }}
{{- if .secret }}{{ $files = append $files . }}{{ end }}
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "rs-registry.metadata" (dict "root" . "suffix" "-backup") | nindent 2 }}
spec:
  schedule: {{ $backup.schedule | default "17 * * * *" | quote }}
  suspend: {{ not (empty .Values.maintenance) }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # A pod that cannot start must not block later backups.
      activeDeadlineSeconds: 900
      template:
        metadata:
          {{- include "rs-registry.componentMetadata" (list . "backup") | nindent 10 }}
        spec:
          {{- include "rs-registry.commonPodSpec" . | nindent 10 }}
          {{- include "rs-registry.serviceAccount" . | nindent 10 }}
          restartPolicy: Never
          initContainers:
            {{- include "rs-registry.shellInitContainer" . | nindent 12 }}
          containers:
            - name: backup
              {{- include "rs-registry.image" . | nindent 14 }}
              command: [/scripts/backup]
              env:
                - {name: CLUSTER_NAME, value: {{ .Values.clusterName | quote }}}
                - {name: KEEP, value: {{ $backup.keep | default 48 | int | quote }}}
                - {name: RS_REGISTRY_URLS, value: {{ join "," $urls | quote }}}
                {{- range $files }}
                - {name: RS_REGISTRY_{{ .variable }}_FILE, value: /etc/rs-registry/credentials/{{ .key }}}
                {{- end }}
              securityContext:
                {{- include "rs-registry.securityContext" . | nindent 16 }}
              resources:
                {{- $backup.resources | default .Values.resources | toYaml | nindent 16 }}
              volumeMounts:
                {{- include "rs-registry.shellMounts" . | nindent 16 }}
                - {name: backups, mountPath: /backups}
                {{- if $files }}
                - {name: credentials, mountPath: /etc/rs-registry/credentials, readOnly: true}
                {{- end }}
          volumes:
            {{- include "rs-registry.shellVolumes" . | nindent 12 }}
            - name: backups
              persistentVolumeClaim: {claimName: {{ $claim | quote }}}
            {{- with $files }}
            - name: credentials
              projected:
                defaultMode: 0440
                sources:
                  {{- range . }}
                  {{- include "rs-registry.fileSource" . | nindent 18 }}
                  {{- end }}
            {{- end }}
{{- if .Values.maintenance }}
---
# Gives "kubectl exec" and "kubectl cp" access to the backups.
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "rs-registry.metadata" (dict "root" . "suffix" "-backups") | nindent 2 }}
spec:
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "rs-registry.componentSelector" (list . "backups") | nindent 6 }}
  template:
    metadata:
      {{- include "rs-registry.componentMetadata" (list . "backups") | nindent 6 }}
    spec:
      {{- include "rs-registry.commonPodSpec" . | nindent 6 }}
      {{- include "rs-registry.serviceAccount" . | nindent 6 }}
      containers:
        - name: shell
          image: {{ include "rs-registry.busyboxImage" . }}
          command: {{ include "rs-registry.idleCommand" . }}
          workingDir: /backups
          {{- include "rs-registry.toolContainer" . | nindent 10 }}
          volumeMounts:
            - {name: backups, mountPath: /backups, readOnly: true}
      volumes:
        - name: backups
          persistentVolumeClaim: {claimName: {{ $claim | quote }}}
{{- end }}
{{- end }}
