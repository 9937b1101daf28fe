{{- $drain := .Values.drain }}
{{- $byRun := eq $drain.by "run" }}
{{- $instance := printf "/eureka/apps/%s/$POD_NAME" (upper .Values.app) }}
{{- $curl := "curl -fsS ${RS_REGISTRY_CA_FILE:+--cacert \"$RS_REGISTRY_CA_FILE\"}" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}
  labels: &labels
    app.kubernetes.io/name: {{ .Chart.Name }}
    app.kubernetes.io/instance: {{ .Release.Name }}
spec:
  replicas: {{ .Values.replicas }}
  selector:
    matchLabels: *labels
  strategy:
    # Start the new pod before stopping the old one.
    rollingUpdate:
      maxUnavailable: 0
      maxSurge: 1
  template:
    metadata:
      labels: *labels
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The drain, the service's shutdown, and 10 s for requests to the registry.
      terminationGracePeriodSeconds: {{ add $drain.timeoutSeconds $drain.settleSeconds .Values.stopSeconds 10 }}
      containers:
        - name: app
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag }}"
          {{- if $byRun }}
          command:
            - rs-registry
            - run
            - --app={{ .Values.app }}
            - --id=$(POD_NAME)
            - --port={{ .Values.port }}
            - --check={{ .Values.healthPath }}
            - --drain-timeout={{ $drain.timeoutSeconds }}s
            - --settle={{ $drain.settleSeconds }}s
            - --stop-timeout={{ .Values.stopSeconds }}s
            - --
          args:
            {{- toYaml .Values.run.command | nindent 12 }}
          {{- else }}
          lifecycle:
            preStop:
              exec:
                command:
                  - sh
                  - -c
                  - >-
                    {{ $curl }} -X PUT --retry 3 --retry-all-errors --retry-max-time {{ sub $drain.timeoutSeconds 5 }}
                    "$RS_REGISTRY_URLS{{ $instance }}/status?value=OUT_OF_SERVICE&wait=readers&settle={{ $drain.settleSeconds }}s&timeout={{ $drain.timeoutSeconds }}s"
          {{- end }}
          env:
            {{- include "orders.env" . | nindent 12 }}
          ports:
            - name: http
              containerPort: {{ .Values.port }}
          # Keeps the old pod until the new one is UP in the registry. Restarts the container after ten minutes.
          startupProbe:
            exec:
              command:
                - sh
                - -c
                {{- if $byRun }}
                - rs-registry wait {{ upper .Values.app }} "$POD_NAME" --timeout 0s
                {{- else }}
                - {{ $curl }} "$RS_REGISTRY_URLS{{ $instance }}" | grep -q "<status>UP<"
                {{- end }}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 300
          readinessProbe:
            httpGet:
              path: {{ .Values.healthPath }}
              port: http
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          {{- if .Values.registry.secret }}
          volumeMounts:
            - name: registry
              mountPath: /etc/registry
              readOnly: true
      volumes:
        - name: registry
          secret:
            secretName: {{ .Values.registry.secret }}
            items: [{key: ca.crt, path: ca.crt}]
          {{- end }}
