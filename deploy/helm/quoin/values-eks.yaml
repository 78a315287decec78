# EKS replaces machines, and their disks with them, at every upgrade of a node group. So the data is on EBS volumes,
# which outlive them. That needs the add-on aws-ebs-csi-driver and a StorageClass gp3 with WaitForFirstConsumer.
# The VPC CNI only enforces the NetworkPolicy if its option enableNetworkPolicy is set.
manager:
  replicas: 3
  volume: {storageClass: gp3, size: 2Gi}
storage:
  replicas: 3
  volume: {storageClass: gp3, size: 100Gi}
