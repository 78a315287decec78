# docs/kubernetes/chart.md explains how to install and run Quoin.
#
# `auto` is decided at the first install, from the nodes that exist then, and kept in the ConfigMap quoin-layout.
# Tools that render the chart without asking the cluster (`helm template`, Argo CD) get the layout for three workers.

image:
  # `cargo xtask image` builds localhost/quoin. Load that on every node, or push it and name your registry here.
  repository: localhost/quoin
  # Empty: the chart's appVersion.
  tag: ""
  # sha256:..., which is used instead of the tag. The one that a packed chart comes with applies only without a tag.
  digest: ""
  # Keeps all pods, including the shares', on nodes with one of these: amd64, arm64. Empty: any node.
  architectures: []
  pullPolicy: IfNotPresent
  # Names of Secrets in the release's namespace.
  pullSecrets: []
# Do not set this. It lists a packed chart's own digests with its version, so that a later chart does not reuse them.
releaseDigests: {}

# What `quoin status` and the console call this cluster. Empty: a name made from its id.
# Once it has a name, only `quoin cluster rename` changes that.
clusterName: ""
# Where data is kept on each machine. Existing volumes stay where they are when this changes.
dataDir: /var/lib/quoin
# k0s has /var/lib/k0s/kubelet, MicroK8s /var/snap/microk8s/common/var/lib/kubelet.
kubeletDir: /var/lib/kubelet
# Whether managers, storage nodes, movers and the controller may run on the control plane. auto: with under 3 workers.
useControlPlane: auto
# Managers, storage nodes, gateways and movers use the machines' own network. That avoids the cost of an overlay, but no
# NetworkPolicy protects them there: in an open cluster, whoever reaches their ports can read and write every volume.
hostNetwork: false
# Storage nodes announce their address in this network, for example 198.51.100.0/24. It needs hostNetwork, or Multus.
# Except on OpenShift, their pods then need the security level `privileged`, to share sockets with their gateway.
dataNetwork: ""
# For the pods that talk to storage nodes: those, gateways, movers, drills, and the controller if it tracks changed
# blocks. For example `k8s.v1.cni.cncf.io/networks: data`.
podAnnotations: {}
# Gateways, storage nodes, managers and movers start with the capability SYS_RESOURCE, so that a full page cache does not
# throttle them, and give it up at once. Set this unless a policy holds their pods to the level `restricted` or `baseline`.
ioFlusher: false
# Set this if the pods' primary addresses are IPv6.
ipv6: false
# A ResourceQuota that allows the critical priority classes in this namespace, as GKE requires. It limits nothing.
priorityQuota: true

# Mutual TLS between Quoin's pods, each of which may do only what its role needs.
identity:
  # Cannot be turned off later. A cluster that began without it stays open until `quoin identity require`.
  enabled: true
  # Secrets in the release's namespace, each with a CA in tls.crt and tls.key. There are two while one is replaced.
  # The managers generate quoin-ca, quoin-ca-2, quoin-ca-3 and so on if they are missing. Give your own another name.
  caSecrets: [quoin-ca]

log:
  # For example info,quoin_gateway=debug.
  filter: info
  format: text

manager:
  # The number of managers. auto: 3, or 1 with fewer than 3 machines.
  # A later change also needs `quoin manager add` or `remove`.
  replicas: auto
  # Cannot be changed later.
  volume:
    # Empty: a directory below dataDir, which the size does not limit.
    storageClass: ""
    size: 2Gi
  # From docs/reference/settings.md, for example `replace_after: 30m`.
  settings: {}
  priorityClassName: system-cluster-critical
  nodeSelector: {}
  tolerations: []
  resources:
    requests: {cpu: 50m, memory: 128Mi}

storage:
  # The number of storage nodes. auto: one for each machine.
  # Drain and remove the storage nodes with the highest numbers before you lower it.
  replicas: auto
  # Cannot be changed later.
  volume:
    # Empty: a directory below dataDir, which the size does not limit. The setting `capacity` does.
    storageClass: ""
    size: 100Gi
  # A storage node has its pod's name, unless you give it another here, for example
  # `quoin-storage-3: quoin-storage-3b`. Keep the entry for as long as that node exists.
  names: {}
  # The node label that holds the zone.
  zoneLabel: topology.kubernetes.io/zone
  # While this is on, only the pod with the highest number is updated, here and in each pool.
  canary: false
  # For example `capacity: 200GiB`.
  settings: {}
  priorityClassName: system-node-critical
  nodeSelector: {}
  tolerations: []
  resources:
    requests: {cpu: 100m, memory: 512Mi}

# More disks, by the names of their pools. Each gets the StorageClass quoin-pool-NAME. For example:
#   hdd:
#     # The number of storage nodes. Each needs a machine of its own.
#     replicas: 3
#     # It is created if its parent exists. Instead of a directory, you can give `volume: {storageClass: st1, size: 1Ti}`.
#     dataDir: /var/mnt/hdd/quoin
#     # Only with hostNetwork: the port for data. The next one serves health and metrics.
#     port: 7510
#     # The rest is optional. The class is otherwise like the class quoin.
#     storageClass: {create: true, replicas: 2, minReplicas: 1, zones: [a, b]}
#     # With `returning: true` in storageClass, its claims come back like those of quoin-returning.
#     names: {}
#     settings: {}
#     # This, tolerations, resources, priorityClassName, zoneLabel and canary replace those of `storage`.
#     nodeSelector: {disks: large}
pools: {}

# docs/setup/sizing.md says how much memory each role can need.
# Do not limit the memory of the gateway or of attach: the kernel needs both to write back data when memory is short.
gateway:
  # For example `busy_poll: 0s`.
  settings: {}
  resources:
    requests: {cpu: 100m, memory: 256Mi}

attach:
  # How long requests wait while a machine has no attach pod, before they fail. It has to cover pulling an image.
  deadTimeout: 1h
  # How long a busy disk polls before it sleeps; at most 10ms. 0s saves processor time, and makes single requests slower.
  busyPoll: 400us
  # With OnDelete, its pods keep their version until you delete them, and Helm 4 cannot wait for an upgrade.
  updateStrategy: RollingUpdate
  resources:
    requests: {cpu: 50m, memory: 64Mi}

# The CSI node plugin. The gateway and attach run on the same machines, whatever their taints.
node:
  # Loads the kernel module nbd from the machine's /lib/modules.
  loadModule: true
  # The most volumes on one machine. 0: one for each 128 MiB of its memory, from 16 to 250. See docs/setup/sizing.md.
  volumesMax: 0
  # How many of these pods, and of the attach pods, an upgrade replaces at a time.
  maxUnavailable: 10%
  priorityClassName: system-node-critical
  # Must include the machines of managers and storage nodes, because these pods create the directories below dataDir.
  nodeSelector: {}
  resources:
    requests: {cpu: 50m, memory: 32Mi}

# The CSI controller plugin and the operator. The resources apply to each of the two.
controller:
  replicas: 2
  priorityClassName: system-cluster-critical
  nodeSelector: {}
  tolerations: []
  resources:
    requests: {cpu: 50m, memory: 32Mi}

# Moves the pods of a dead machine: see docs/kubernetes/failover.md.
failover:
  enabled: true
  # 4s to 2m.
  after: 6s

# The classes quoin and quoin-retain. Kubernetes does not let parameters change: delete the classes first.
storageClass:
  create: true
  default: false
  # Copies of each volume. auto: 3, or the number of storage nodes if that is lower.
  replicas: auto
  # With two copies, 1 lets a volume continue on one. What is written meanwhile exists only once.
  # auto: 1 if `helm install` starts with two copies and at least three managers, and otherwise `majority`.
  minReplicas: auto
  durability: flush
  fsType: ext4
  # Encrypts their volumes with the key of this name in encryption.secret.
  encrypt: ""
  # Keeps their volumes to the storage nodes in these zones, which are values of storage.zoneLabel. Empty: any zone.
  zones: []

# Adds the class quoin-returning, which is otherwise like quoin. A new claim of it gets the data of the last one with
# its namespace and name. See docs/kubernetes/returning.md. To change the first two, delete the class first.
returning:
  # One of backup.repositories. A policy must back up to it.
  repository: ""
  # Tells apart the clusters that share the repository, for example `production`. A rebuilt cluster keeps it.
  site: ""
  # Puts the class under this policy. Empty: the repository's only one, unless one covers all claims by its prefix.
  policy: ""
  # Makes it the default class. Turn storageClass.default off for that.
  default: false

# NFS servers for ReadWriteMany claims, by their names. Each gets the StorageClass quoin-NAME, which needs
# csi-driver-nfs. See docs/kubernetes/shares.md. For example:
#   files:
#     # For all of its claims together. It can grow, but not shrink.
#     size: 200Gi
#     # The addresses or networks from which the nodes connect. Root there can read and write every claim of the share.
#     clients: [192.0.2.0/24]
#     # The rest is optional. The class of the share's own volume needs ext4, and cannot be changed later.
#     class: quoin-retain
#     # Set this to false only if your network rewrites the nodes' ports. Every user of a node is then root on every claim.
#     privilegedPorts: true
#     priorityClassName: system-cluster-critical
#     nodeSelector: {}
#     tolerations: []
#     resources:
#       requests: {cpu: 100m, memory: 256Mi}
shares: {}
shareImage:
  # Empty: image.repository with -nfs at its end.
  repository: ""
  # Empty: the tag that `cargo xtask image` gives it, which changes only with this image.
  tag: ""
  # Like image.digest. A new one restarts the servers.
  digest: ""

# See docs/volumes/encryption.md.
encryption:
  # A Secret of yours in the release's namespace, with an entry for each key. Only the gateways mount it.
  secret: ""

# See docs/kubernetes/backups.md.
backup:
  # The number of movers. They only run if there is a repository.
  movers: 2
  # Repositories, by their names. Each gets the VolumeSnapshotClass quoin-backup-NAME. For example:
  #   offsite:
  #     url: s3://example-backups/quoin
  #     region: eu-central-1
  #     # A Secret of yours in the release's namespace, with the entries `key` and `credentials`. Only movers mount it.
  #     secret: quoin-offsite
  #     # For a server other than Amazon's.
  #     endpoint: https://s3.example.net
  #     # Trusts the certificates in the Secret's entry `ca.crt` instead of the public authorities.
  #     privateAuthority: false
  #     # Uses the role of the pod or machine on AWS instead of `credentials`.
  #     instanceRole: false
  #     virtualHosted: false
  #     # A bucket with Object Lock needs this.
  #     uploadChecksums: false
  #     # The profile in `credentials`, if that has several.
  #     credentialsProfile: default
  #     # For a bucket that demands it: AES256, aws:kms or aws:kms:dsse. The last two may name a key.
  #     serverSideEncryption: aws:kms
  #     kmsKeyId: alias/backups
  #     # Instead of those two, has the server encrypt with the Secret's entry `customer-key` (SSE-C).
  #     customerKey: false
  #     # Every object is read back within this time, or `never`, but at most at this rate. A cloud charges for that.
  #     readBackEvery: 30d
  #     readBackRate: 100Mbit/s
  #   nas:
  #     # A directory that the user 65532 can write to. The Secret needs only `key`.
  #     nfs: {server: nas.example.net, path: /export/quoin}
  #     secret: quoin-nas
  #   other:
  #     # Another driver's claim in the release's namespace. It needs ReadWriteMany, unless there is only one mover.
  #     claim: backups
  #     secret: quoin-other
  repositories: {}
  # Of each mover, for example `upload_rate: 200Mbit/s`, or `poll_every: 1m` for standbys that follow more closely.
  settings: {}
  # For example eks.amazonaws.com/role-arn, with instanceRole.
  serviceAccountAnnotations: {}
  priorityClassName: system-cluster-critical
  nodeSelector: {}
  tolerations: []
  resources:
    requests: {cpu: 100m, memory: 512Mi}

# Schedules for snapshots and backups, by name. The keys are the flags of `quoin policy set`. For example:
#   hourly: {every: 1h, keep: last=24}
#   nightly: {every: 24h, at: "02:00", keep: "daily=14,monthly=12", prefix: pvc-, repository: offsite, checkEvery: 7d}
# `firstAfter` is the age at which a claim gets its first backup, and `keepDeleted` how long its backups outlive it.
# One with `drillEvery` gets a CronJob that makes its drills.
# They are set whenever the controller starts, which undoes changes by hand. One that you remove here stays until
# `quoin policy delete`.
policies: {}

snapshots:
  # auto: if the cluster has the VolumeSnapshot API now. Group snapshots also need the VolumeGroupSnapshot API.
  enabled: auto
  # The classes for snapshots, groups and backups. Helm leaves out any whose name one of your own has.
  createClasses: true
  # Makes the VolumeSnapshotClass and the VolumeGroupSnapshotClass quoin the default for Quoin's volumes.
  default: false
  # Deletes the snapshots of rollbacks and standbys a day after their claim, unless they are imported or have a hold.
  # Otherwise the event LeftoverSnapshots reports them.
  deleteLeftovers: false
  # Turns changed block tracking on: a TLS Secret for the name quoin-snapshot-metadata.NAMESPACE, and the certificate
  # of its authority, in PEM. The cluster needs the CRD of kubernetes-csi/external-snapshot-metadata.
  metadataSecret: ""
  metadataAuthority: ""

# The web interface. It needs identity.enabled. See docs/cluster/console.md.
console:
  enabled: false
  # Without a host, only `kubectl port-forward` reaches it.
  ingress:
    host: ""
    # For example /quoin, if the host also serves something else.
    path: /
    className: ""
    # Empty: the ingress controller's default certificate.
    tlsSecret: ""
    annotations: {}
  nodeSelector: {}
  tolerations: []
  resources:
    requests: {cpu: 20m, memory: 64Mi}

sidecars:
  registry: registry.k8s.io/sig-storage
  tags:
    csi-attacher: v4.12.0
    csi-node-driver-registrar: v2.17.0
    csi-provisioner: v6.3.0
    csi-resizer: v2.2.1
    csi-snapshot-metadata: v1.1.0
    csi-snapshotter: v8.6.0
  # On Kubernetes 1.32 and 1.33, these replace the tags above.
  olderTags:
    csi-provisioner: v5.3.0
    csi-resizer: v1.14.0
  resources:
    requests: {cpu: 20m, memory: 32Mi}

networkPolicy:
  enabled: true
  # NetworkPolicy peers that may read health and metrics. Empty: everybody.
  metricsFrom: []

# The first two need the Prometheus operator. Prometheus and Grafana select the objects by these labels.
monitoring:
  serviceMonitor:
    enabled: false
    interval: 30s
    labels: {}
  rules:
    enabled: false
    labels: {}
  dashboard:
    enabled: false
    labels: {grafana_dashboard: "1"}

openshift:
  enabled: false
