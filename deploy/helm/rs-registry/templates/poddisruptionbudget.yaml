apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "rs-registry.metadata" (dict "root" .) | nindent 2 }}
spec:
  maxUnavailable: 1
  # A pod that is not ready serves nobody, and must not keep its machine from being drained.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "rs-registry.selectorLabels" . | nindent 6 }}
