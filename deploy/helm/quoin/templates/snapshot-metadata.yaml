{{- if .Values.snapshots.metadataSecret }}
{{- if not (include "quoin.snapshots" .) }}
{{- fail "snapshots.metadataSecret needs snapshots: install the VolumeSnapshot API, or set snapshots.enabled=true" }}
{{- end }}
{{- $authority := required "snapshots.metadataSecret needs snapshots.metadataAuthority" .Values.snapshots.metadataAuthority }}
apiVersion: v1
kind: Service
metadata:
  {{- include "quoin.metadata" (list . "snapshot-metadata") | nindent 2 }}
spec:
  selector: {{ include "quoin.selector" "controller" }}
  ports: [{name: grpc, port: 7460}]
---
# Backup programs find the service under the driver's name.
apiVersion: cbt.storage.k8s.io/v1beta1
kind: SnapshotMetadataService
metadata:
  {{- include "quoin.clusterMetadata" (list . "csi.quoin.io") | nindent 2 }}
spec:
  address: quoin-snapshot-metadata.{{ .Release.Namespace }}:7460
  audience: csi.quoin.io
  caCert: {{ b64enc $authority }}
{{- end }}
