{{- /* A storage node that is not ready may be catching up, and be needed for a majority. */}}
{{- range $component, $policy := dict "manager" "AlwaysAllow" "controller" "AlwaysAllow" "storage" "IfHealthyBudget" }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "quoin.metadata" (list $ $component) | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: {{ $policy }}
  selector:
    matchLabels: {{ include "quoin.selector" $component }}
{{- end }}
