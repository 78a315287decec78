{{- if .Values.networkPolicy.enabled -}}
{{- $admin := list 7401 7411 7421 7431 7441 7451 7471 -}}
{{- range include "quoin.pools" . | fromJson -}}
  {{- $admin = append $admin (add1 .port | int) | uniq -}}
{{- end -}}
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
    {{- if and .Values.console.enabled (.Values.console.ingress).host }}
    # The console shows nothing without a login.
    - ports: [{port: 7480}]
    {{- end }}
    # The admin ports only serve health and metrics.
    - ports: [{port: {{ join "}, {port: " $admin }}}]
      {{- with .Values.networkPolicy.metricsFrom }}
      from: {{ toJson . }}
      {{- end }}
{{- end }}
