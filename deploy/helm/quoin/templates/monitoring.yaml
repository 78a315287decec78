{{- $monitoring := .Values.monitoring }}
{{- $hasOperator := .Capabilities.APIVersions.Has "monitoring.coreos.com/v1" }}
{{- if and $monitoring.serviceMonitor.enabled $hasOperator }}
{{- $ports := dict "admin" 7401 "csi-node-admin" 7441 "operator-admin" 7451 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "quoin.metadata" (list . "metrics") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: quoin}
  # Each pod is listed only with the ports that it has, under its own port numbers.
  ports:
    {{- range $name, $port := $ports }}
    - {name: {{ $name }}, port: {{ $port }}, targetPort: {{ $name }}}
    {{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "quoin.metadata" (list . "metrics" $monitoring.serviceMonitor.labels) | nindent 2 }}
spec:
  selector:
    matchLabels: {{ include "quoin.selector" "metrics" }}
  endpoints:
    {{- range $name, $_ := $ports }}
    - port: {{ $name }}
      interval: {{ $monitoring.serviceMonitor.interval }}
      relabelings: [{action: replace, sourceLabels: [__meta_kubernetes_pod_node_name], targetLabel: node}]
    {{- end }}
{{- end }}
{{- if and $monitoring.rules.enabled $hasOperator }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "quoin.metadata" (list . "rules" $monitoring.rules.labels) | nindent 2 }}
spec:
  {{- .Files.Get "files/rules.yaml" | replace "quoin-system" .Release.Namespace | nindent 2 }}
{{- end }}
{{- if $monitoring.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quoin.metadata" (list . "dashboard" $monitoring.dashboard.labels) | nindent 2 }}
data:
  quoin.json: |
    {{- .Files.Get "files/dashboard.json" | replace "quoin-system" .Release.Namespace | nindent 4 }}
{{- end }}
