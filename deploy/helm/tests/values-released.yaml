# Every value of the last release, 0.5.0, with its default. The chart must accept all of them, and keep the defaults,
# except for the sidecars' tags.
image:
  repository: localhost/quoin
  tag: ""
  digest: ""
  architectures: []
  pullPolicy: IfNotPresent
  pullSecrets: []
releaseDigests: {}
clusterName: ""
dataDir: /var/lib/quoin
kubeletDir: /var/lib/kubelet
useControlPlane: auto
hostNetwork: false
dataNetwork: ""
podAnnotations: {}
ioFlusher: false
ipv6: false
priorityQuota: true
identity:
  enabled: true
  caSecrets: [quoin-ca]
log:
  filter: info
  format: text
manager:
  replicas: auto
  volume:
    storageClass: ""
    size: 2Gi
  settings: {}
  priorityClassName: system-cluster-critical
  nodeSelector: {}
  tolerations: []
  resources:
    requests: {cpu: 50m, memory: 128Mi}
storage:
  replicas: auto
  volume:
    storageClass: ""
    size: 100Gi
  names: {}
  zoneLabel: topology.kubernetes.io/zone
  canary: false
  settings: {}
  priorityClassName: system-node-critical
  nodeSelector: {}
  tolerations: []
  resources:
    requests: {cpu: 100m, memory: 512Mi}
pools: {}
gateway:
  settings: {}
  resources:
    requests: {cpu: 100m, memory: 256Mi}
attach:
  deadTimeout: 1h
  busyPoll: 400us
  updateStrategy: RollingUpdate
  resources:
    requests: {cpu: 50m, memory: 64Mi}
node:
  loadModule: true
  volumesMax: 0
  maxUnavailable: 10%
  priorityClassName: system-node-critical
  nodeSelector: {}
  resources:
    requests: {cpu: 50m, memory: 32Mi}
controller:
  replicas: 2
  priorityClassName: system-cluster-critical
  nodeSelector: {}
  tolerations: []
  resources:
    requests: {cpu: 50m, memory: 32Mi}
failover:
  enabled: true
  after: 6s
storageClass:
  create: true
  default: false
  replicas: auto
  minReplicas: auto
  durability: flush
  fsType: ext4
  encrypt: ""
  zones: []
returning:
  repository: ""
  site: ""
  policy: ""
  default: false
shares: {}
shareImage:
  repository: ""
  tag: ""
  digest: ""
encryption:
  secret: ""
backup:
  movers: 2
  repositories: {}
  settings: {}
  serviceAccountAnnotations: {}
  priorityClassName: system-cluster-critical
  nodeSelector: {}
  tolerations: []
  resources:
    requests: {cpu: 100m, memory: 512Mi}
policies: {}
snapshots:
  enabled: auto
  createClasses: true
  default: false
  deleteLeftovers: false
  metadataSecret: ""
  metadataAuthority: ""
console:
  enabled: false
  ingress:
    host: ""
    path: /
    className: ""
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
  olderTags:
    csi-provisioner: v5.3.0
    csi-resizer: v1.14.0
  resources:
    requests: {cpu: 20m, memory: 32Mi}
networkPolicy:
  enabled: true
  metricsFrom: []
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
