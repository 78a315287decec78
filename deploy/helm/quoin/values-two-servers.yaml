# Two servers with the data, and a witness that has a manager but no storage node. Label the servers first:
#
#   kubectl label node SERVER-1 SERVER-2 csi.quoin.io/storage=true
#
# Volumes continue when any one machine fails. What is written while a server is away exists only once.

# The witness is often a node of the control plane. If it has other taints, add them to manager.tolerations.
useControlPlane: true
manager:
  replicas: 3
storage:
  replicas: 2
  nodeSelector:
    csi.quoin.io/storage: "true"
storageClass:
  replicas: 2
  minReplicas: 1
