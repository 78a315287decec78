# Stays after an uninstall, like the claims, so that the next install starts the same pods.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quoin.metadata" (list . "layout") | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
data: {{ include "quoin.layout" . }}
