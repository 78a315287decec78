# Pools of every kind, and a data network of the other address family.
hostNetwork: true
ioFlusher: true
dataNetwork: 2001:db8::/64
podAnnotations: {example.net/networks: data}
storage:
  nodeSelector: {disks: fast}
  names: {quoin-storage-1: first}
  settings: {capacity: 100GiB}
pools:
  hdd: {replicas: 3, dataDir: /var/mnt/hdd/quoin/, port: 7510, nodeSelector: {size: large}, names: {quoin-pool-hdd-2: second}}
  "10": {replicas: 2, volume: {storageClass: st1, size: 1Ti}, port: 7512, storageClass: {replicas: 2, minReplicas: 1}}
  without-a-class-1234: {replicas: 1, dataDir: /var/lib/quoin/disk, port: 7520, storageClass: {create: false}}
  removed: null
