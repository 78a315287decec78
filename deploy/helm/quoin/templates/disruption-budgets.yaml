{{- /* A storage node that is not ready may be catching up, and be needed for a majority. */}}
{{- $policies := dict "manager" "AlwaysAllow" "controller" "AlwaysAllow" "storage" "IfHealthyBudget" }}
{{- range $component, $_ := include "quoin.movers" . | fromJson }}
  {{- $_ := set $policies $component "AlwaysAllow" }}
{{- end }}
{{- range $component, $_ := include "quoin.pools" . | fromJson }}
  {{- $_ := set $policies $component $policies.storage }}
{{- end }}
{{- range $component, $policy := $policies }}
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
