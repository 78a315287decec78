{{- range $component, $port := dict "manager" 7400 "storage" 7410 }}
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
