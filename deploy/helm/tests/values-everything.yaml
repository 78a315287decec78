# Turns on everything that is off by default, with text that YAML or kubelet could mistake for something else.
image:
  {repository: "registry.example.net:5000/team/quoin", tag: "1.10", architectures: [amd64, arm64], pullPolicy: Always,
   pullSecrets: ["123"]}
dataDir: "/mnt/it's #1 $(DISK)/"
kubeletDir: '/var/lib/"k0s" {$(X)}/kubelet/'
useControlPlane: true
hostNetwork: true
ioFlusher: true
ipv6: true
identity: {caSecrets: [quoin-ca, "1.10"]}
log: {filter: "info,quoin_gateway=debug", format: json}
manager:
  replicas: 5
  settings: {replace_after: 30m, tick: 200ms}
storage:
  replicas: 12
  names: {quoin-storage-3: quoin-storage-3b}
  zoneLabel: example.net/rack
  nodeSelector: {example.net/storage: "true"}
  tolerations: [{key: dedicated, value: storage, effect: NoSchedule}]
  resources:
    limits: {cpu: 2, memory: 4Gi}
  settings:
    capacity: 1099511627776
    journal_file_size: 128MiB
    journal_files: 16
    resync_rate: 1GiB
    scrub_rate: 0
    scrub_interval: 168h
    busy_poll: 100us
    tcp_congestion_control: reno
pools:
  hdd: {replicas: 5, dataDir: "/mnt/it's #2/$(DISK)/", port: 7510, settings: {capacity: 1099511627776}}
dataNetwork: 198.51.100.0/24
podAnnotations: {example.net/networks: '[{"name": "data"}]'}
gateway:
  settings:
    connections_max: 4096
    client_memory_max: 32MiB
    clients_memory_max: 2GiB
    client_requests_max: 512
    in_flight_max: 32MiB
    retained_max: 32MiB
    retained_total_max: 256MiB
    threads_max: 2
    freeze_filesystems: false
    busy_poll: 0s
    tcp_congestion_control: reno
node: {volumesMax: 64, maxUnavailable: 2}
failover: {after: 1m}
storageClass: {default: true, replicas: 5, durability: write-through, fsType: xfs, encrypt: "2027"}
encryption: {secret: "123"}
backup:
  movers: 3
  repositories:
    offsite: {url: "s3://example-backups/quoin", region: eu-central-1, secret: "456"}
  settings: {jobs_max: 4, upload_rate: 200Mbit/s, download_rate: 800Mbit/s, save_progress_every: 20m, stall_timeout: 1h, poll_every: 1m}
  nodeSelector: {example.net/backups: "true"}
  tolerations: [{key: dedicated, value: backups, effect: NoSchedule}]
snapshots:
  enabled: true
  default: true
  deleteLeftovers: true
  metadataSecret: metadata-tls
  metadataAuthority: "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
policies:
  hourly: {every: 1h, keep: 24, group: true}
  nightly:
    {every: 24h, at: "02:00", keep: "daily=14,monthly=12", prefix: pvc-, repository: offsite, checkEvery: 7d, checkSample: 2%,
     drillEvery: 30d, firstAfter: 2h, keepDeleted: 30d}
shares:
  files: {size: 200Gi, clients: ["2001:db8::/64"], class: with-ext4}
shareImage: {repository: "registry.example.net:5000/team/nfs", tag: "1.10"}
clusterName: production
console:
  enabled: true
  ingress: {host: quoin.example.net, path: /storage, className: public, tlsSecret: "789", annotations: {example.net/issuer: public}}
networkPolicy:
  metricsFrom: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
monitoring:
  serviceMonitor: {enabled: true, labels: {release: prometheus}}
  rules: {enabled: true, labels: {app.kubernetes.io/name: other}}
  dashboard: {enabled: true}
openshift: {enabled: true}
