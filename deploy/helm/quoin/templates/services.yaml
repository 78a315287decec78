{{- $ports := dict "manager" 7400 "storage" 7410 }}
{{- range $component, $pool := include "quoin.pools" . | fromJson }}
  {{- $_ := set $ports $component $pool.port }}
{{- end }}
{{- range $component, $port := $ports }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "quoin.metadata" (list $ $component) | nindent 2 }}
spec:
  clusterIP: None
  # The pods have to find each other to become ready.
  publishNotReadyAddresses: true
  selector: {{ include "quoin.selector" $component }}
  ports: [{name: {{ $component }}, port: {{ $port }}}]
{{- end }}
