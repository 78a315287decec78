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
  nodeAllocatableUpdatePeriodSeconds: 60
