apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "rs-registry.metadata" (dict "root" .) | nindent 2 }}
spec:
  maxUnavailable: 1
  # Without a quorum no pod is ready, but the survivors still serve reads. IfHealthyBudget would never release a sole pod.
  unhealthyPodEvictionPolicy: {{ ternary "IfHealthyBudget" "AlwaysAllow" (gt (int .Values.replicas) 1) }}
  selector:
    matchLabels:
      {{- include "rs-registry.selectorLabels" . | nindent 6 }}
