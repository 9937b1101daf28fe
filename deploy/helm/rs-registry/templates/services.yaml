{{- /* Without appProtocol, Istio infers plaintext from the port's name, which routes and monitors refer to. */}}
{{- $scheme := ternary "https" "http" (not (empty (include "rs-registry.clientSecret" $))) -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "rs-registry.metadata" (dict "root" . "labels" (dict "app.kubernetes.io/component" "clients") "annotations" .Values.service.annotations) | nindent 2 }}
spec:
  type: {{ .Values.service.type }}
  publishNotReadyAddresses: {{ .Values.service.publishNotReadyAddresses }}
  selector:
    {{- include "rs-registry.selectorLabels" . | nindent 4 }}
  ports:
    - name: http
      port: {{ .Values.service.port }}
      appProtocol: {{ $scheme }}
      targetPort: http
---
# The name of each pod, for its peers, and for clients that are given the URLs of all nodes.
apiVersion: v1
kind: Service
metadata:
  {{- include "rs-registry.metadata" (dict "root" . "suffix" "-peers" "labels" (dict "app.kubernetes.io/component" "peers")) | nindent 2 }}
spec:
  clusterIP: None
  # Nodes have to find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "rs-registry.selectorLabels" . | nindent 4 }}
  ports:
    - name: http
      port: 8761
      appProtocol: {{ $scheme }}
      targetPort: http
    - name: peer
      port: 9761
      appProtocol: {{ ternary "tls" "tcp" (not (empty (include "rs-registry.peerSecret" $))) }}
      targetPort: peer
{{- if .Values.dns.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "rs-registry.metadata" (dict "root" . "suffix" "-dns" "labels" (dict "app.kubernetes.io/component" "dns")) | nindent 2 }}
spec:
  {{- with .Values.dns.clusterIP }}
  clusterIP: {{ . }}
  {{- end }}
  selector:
    {{- include "rs-registry.selectorLabels" . | nindent 4 }}
  {{- /* Never change these ports: "helm upgrade" merges them by number, and would patch only the first. */}}
  ports:
    - name: dns
      port: 53
      protocol: UDP
      targetPort: dns
    - name: dns-tcp
      port: 53
      targetPort: dns-tcp
{{- end }}
