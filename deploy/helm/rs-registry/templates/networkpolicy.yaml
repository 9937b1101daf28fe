{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "rs-registry.metadata" (dict "root" .) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "rs-registry.selectorLabels" . | nindent 6 }}
  # Egress stays open, for probes, webhooks and Eureka peers.
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              {{- include "rs-registry.selectorLabels" . | nindent 14 }}
      ports:
        - port: peer
        # For "rs-registry cluster" commands that run in a pod.
        - port: http
    - ports:
        - port: http
      {{- with .Values.networkPolicy.clients }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    - ports:
        - port: http
      from:
        - podSelector:
            matchLabels:
              {{- include "rs-registry.componentSelector" (list . "test") | nindent 14 }}
        {{- if (.Values.backup | default dict).enabled }}
        - podSelector:
            matchLabels:
              {{- include "rs-registry.componentSelector" (list . "backup") | nindent 14 }}
        {{- end }}
    {{- if .Values.dns.enabled }}
    - ports:
        - {port: 8600, protocol: UDP}
        - {port: 8600, protocol: TCP}
      {{- with .Values.networkPolicy.clients }}
      from:
        {{- toYaml . | nindent 8 }}
        {{- /* The default is here because "helm upgrade --reuse-values" ignores new defaults in values.yaml. */}}
        {{- if not (hasKey $.Values.networkPolicy "dnsForwarders") }}
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: kube-system}
          podSelector:
            matchLabels: {k8s-app: kube-dns}
        {{- end }}
        {{- with $.Values.networkPolicy.dnsForwarders }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
    {{- end }}
{{- end }}
