apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "rs-registry.checkUpgrade" . }}
  {{- $annotations := dict "rs-registry/pod-template" (include "rs-registry.podTemplateChecksum" .) }}
  {{- with include "rs-registry.previousConfigSecrets" . }}
  {{- $_ := set $annotations "rs-registry/previous-configs" . }}
  {{- end }}
  {{- with include "rs-registry.generatedValues" . }}
  {{- $_ := set $annotations "rs-registry/generated" . }}
  {{- end }}
  {{- include "rs-registry.metadata" (dict "root" . "annotations" $annotations) | nindent 2 }}
spec:
  serviceName: {{ include "rs-registry.fullname" . }}-peers
  replicas: {{ .Values.replicas }}
  ordinals:
    start: 1
  # No node is ready before a majority of them run.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "rs-registry.selectorLabels" . | nindent 6 }}
  template:
    {{- block "rs-registry.podTemplate" . }}
    metadata:
      labels:
        {{- merge (dict) (.Values.podLabels | default dict) (include "rs-registry.labels" . | fromYaml) | toYaml | nindent 8 }}
      {{- if or .Values.maintenance .Values.podAnnotations }}
      annotations:
        {{- if .Values.maintenance }}
        rs-registry/maintenance: "true"
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
    spec:
      {{- include "rs-registry.commonPodSpec" . | nindent 6 }}
      {{- include "rs-registry.serviceAccount" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ add .Values.drainSeconds .Values.stopSeconds }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- if .Values.maintenance }}
      initContainers:
        {{- include "rs-registry.shellInitContainer" . | nindent 8 }}
      {{- end }}
      containers:
        {{- /*
        A strategic merge patch identifies ports by number alone, so it cannot add or change the second of two ports
        that differ only in protocol. Renaming the container makes the patch replace it, with both DNS ports.
        */}}
        - name: rs-registry{{ if .Values.dns.enabled }}-dns{{ end }}
          {{- include "rs-registry.image" . | nindent 10 }}
          {{- if .Values.maintenance }}
          command: {{ include "rs-registry.idleCommand" . }}
          {{- else }}
          args: ["serve", "--config", "/etc/rs-registry/node.toml"]
          {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            {{- if .Values.maintenance }}
            - name: MEMBERS
              value: {{ include "rs-registry.members" . | quote }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: http
              containerPort: 8761
            - name: peer
              containerPort: 9761
            {{- if .Values.dns.enabled }}
            - name: dns
              containerPort: 8600
              protocol: UDP
            - name: dns-tcp
              containerPort: 8600
            {{- end }}
          {{- if not .Values.maintenance }}
          {{- $scheme := ternary "HTTPS" "HTTP" (not (empty (include "rs-registry.clientSecret" $))) }}
          # The state is loaded before anything is answered.
          startupProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            preStop:
              sleep:
                seconds: {{ .Values.drainSeconds }}
          {{- end }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- include "rs-registry.securityContext" . | nindent 12 }}
          volumeMounts:
            - name: data
              mountPath: /data
            - name: settings
              mountPath: /etc/rs-registry/node.toml
              subPathExpr: $(POD_NAME).toml
              readOnly: true
            {{- if include "rs-registry.clientSecret" $ }}
            - name: client-tls
              mountPath: /etc/rs-registry/client
              readOnly: true
            {{- end }}
            {{- if include "rs-registry.clientCA" . }}
            - name: client-ca
              mountPath: /etc/rs-registry/client-ca
              readOnly: true
            {{- end }}
            {{- if include "rs-registry.peerSecret" $ }}
            - name: peer-tls
              mountPath: /etc/rs-registry/peer
              readOnly: true
            {{- end }}
            {{- if include "rs-registry.authSecret" $ }}
            - name: auth{{ if .Values.auth.files }}-files{{ end }}
              mountPath: /etc/rs-registry/auth
              readOnly: true
            {{- end }}
            {{- if include "rs-registry.eurekaPeerFiles" . }}
            - name: eureka-peers
              mountPath: /etc/rs-registry/eureka-peers
              readOnly: true
            {{- end }}
            {{- if include "rs-registry.webhookFiles" . }}
            - name: webhooks
              mountPath: /etc/rs-registry/webhooks
              readOnly: true
            {{- end }}
            {{- if .Values.maintenance }}
            {{- include "rs-registry.shellMounts" . | nindent 12 }}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: settings
          secret: {secretName: {{ include "rs-registry.configSecret" . }}, defaultMode: 0440}
        {{- if include "rs-registry.clientSecret" $ }}
        - name: client-tls
          secret: {secretName: {{ include "rs-registry.clientSecret" $ }}, defaultMode: 0440}
        {{- end }}
        {{- if include "rs-registry.peerSecret" $ }}
        - name: peer-tls
          secret: {secretName: {{ include "rs-registry.peerSecret" $ }}, defaultMode: 0440}
        {{- end }}
        {{- with include "rs-registry.clientCA" . }}
        - name: client-ca
          projected:
            defaultMode: 0440
            sources:
              {{- . | nindent 14 }}
        {{- end }}
        {{- /* The names differ so that an upgrade replaces the volume instead of merging two volume types. */}}
        {{- if .Values.auth.files }}
        - name: auth-files
          projected:
            defaultMode: 0440
            sources:
              - secret: {name: {{ include "rs-registry.authSecret" $ | quote }}}
              {{- range .Values.auth.files }}
              {{- include "rs-registry.fileSource" . | nindent 14 }}
              {{- end }}
        {{- else if include "rs-registry.authSecret" $ }}
        - name: auth
          secret: {secretName: {{ include "rs-registry.authSecret" $ }}, defaultMode: 0440}
        {{- end }}
        {{- with include "rs-registry.eurekaPeerFiles" . }}
        - name: eureka-peers
          projected:
            defaultMode: 0440
            sources:
              {{- trim . | nindent 14 }}
        {{- end }}
        {{- with include "rs-registry.webhookFiles" . }}
        - name: webhooks
          projected:
            defaultMode: 0440
            sources:
              {{- trim . | nindent 14 }}
        {{- end }}
        {{- if .Values.maintenance }}
        {{- include "rs-registry.shellVolumes" . | nindent 8 }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- $antiAffinity := include "rs-registry.antiAffinity" . }}
      {{- $constraints := .Values.topologySpreadConstraints | default list }}
      {{- if eq $antiAffinity "auto" }}
      {{- /* Cordoned and failed machines count too, so a pod waits for its machine instead of joining another voter. */}}
      {{- $constraints = append $constraints (dict "maxSkew" 1 "topologyKey" "kubernetes.io/hostname" "whenUnsatisfiable" "DoNotSchedule") }}
      {{- else if ne $antiAffinity "none" }}
      affinity:
        podAntiAffinity:
          {{- if eq $antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "rs-registry.selectorLabels" . | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "rs-registry.selectorLabels" . | nindent 20 }}
          {{- end }}
      {{- end }}
      {{- with $constraints }}
      topologySpreadConstraints:
        {{- range . }}
        - {{- toYaml . | nindent 10 }}
          labelSelector:
            matchLabels:
              {{- include "rs-registry.selectorLabels" $ | nindent 14 }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- /* Immutable, like the selector: adding a label here would break every upgrade. */}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
