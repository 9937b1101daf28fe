{{- $backup := .Values.backup | default dict }}
{{- if $backup.enabled }}
{{- $claim := required "backup.enabled requires backup.existingClaim, a PersistentVolumeClaim for the backups" $backup.existingClaim }}
{{- if not (include "rs-registry.cliIsAuthorized" .) }}
{{- fail "backups need the admin role: set backup.passwordSecret, backup.tokenSecret or backup.certSecret" }}
{{- end }}
{{- if and $backup.certSecret (not (include "rs-registry.clientCA" .)) }}
{{- fail "backup.certSecret requires tls.clientCA" }}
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
                {{- include "rs-registry.cliEnv" . | nindent 16 }}
              securityContext:
                {{- include "rs-registry.securityContext" . | nindent 16 }}
              resources:
                {{- $backup.resources | default .Values.resources | toYaml | nindent 16 }}
              volumeMounts:
                {{- include "rs-registry.shellMounts" . | nindent 16 }}
                - {name: backups, mountPath: /backups}
                {{- include "rs-registry.cliMount" . | nindent 16 }}
          volumes:
            {{- include "rs-registry.shellVolumes" . | nindent 12 }}
            - name: backups
              persistentVolumeClaim: {claimName: {{ $claim | quote }}}
            {{- include "rs-registry.cliVolume" . | nindent 12 }}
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
      initContainers:
        {{- include "rs-registry.shellInitContainer" . | nindent 8 }}
      containers:
        - name: shell
          {{- include "rs-registry.image" . | nindent 10 }}
          command: {{ include "rs-registry.idleCommand" . }}
          workingDir: /backups
          securityContext:
            {{- include "rs-registry.securityContext" . | nindent 12 }}
          resources:
            {{- $backup.resources | default .Values.resources | toYaml | nindent 12 }}
          volumeMounts:
            {{- include "rs-registry.shellMounts" . | nindent 12 }}
            - {name: backups, mountPath: /backups, readOnly: true}
      volumes:
        {{- include "rs-registry.shellVolumes" . | nindent 8 }}
        - name: backups
          persistentVolumeClaim: {claimName: {{ $claim | quote }}}
{{- end }}
{{- end }}
