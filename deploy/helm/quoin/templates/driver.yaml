# No value changes this object, because some of its fields are immutable.
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  {{- include "quoin.clusterMetadata" (list . "csi.quoin.io") | nindent 2 }}
spec:
  attachRequired: true
  podInfoOnMount: false
  fsGroupPolicy: File
  seLinuxMount: true
  storageCapacity: true
  volumeLifecycleModes: [Persistent]
  {{- /* Before 1.35, Kubernetes drops this field, and Argo CD would then report the object as out of sync. */}}
  {{- if semverCompare ">=1.35.0-0" .Capabilities.KubeVersion.Version }}
  nodeAllocatableUpdatePeriodSeconds: 60
  {{- end }}
