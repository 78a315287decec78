{{- if .Values.networkPolicy.enabled -}}
# In an open cluster, only this keeps other pods away from the data. In a secure one, it is a second barrier.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "quoin.metadata" (list . "network") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: quoin}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: quoin}
    {{- if .Values.snapshots.metadataSecret }}
    # The sidecar for changed blocks checks its callers' tokens.
    - ports: [{port: 7460}]
    {{- end }}
    {{- if and (.Values.console).enabled ((.Values.console).ingress).host }}
    # The console shows nothing without a login.
    - ports: [{port: 7480}]
    {{- end }}
    # The admin ports only serve health and metrics.
    - ports: [{port: 7401}, {port: 7411}, {port: 7421}, {port: 7431}, {port: 7441}, {port: 7451}, {port: 7471}]
      {{- with .Values.networkPolicy.metricsFrom }}
      from: {{ toJson . }}
      {{- end }}
{{- end }}
