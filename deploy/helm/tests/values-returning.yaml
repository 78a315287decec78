# Returning claims, repositories in directories, zones and a canary, with text that YAML could mistake for a number.
returning: {repository: "1.10", site: "2027", default: true}
storageClass: {zones: [west, "1.10"]}
storage: {replicas: 5, canary: true}
pools:
  hdd: {replicas: 3, dataDir: /var/mnt/hdd/quoin, storageClass: {returning: true, zones: []}}
  ssd: {replicas: 3, dataDir: /var/mnt/ssd/quoin, canary: false}
backup:
  repositories:
    "1.10": {nfs: {server: "2001:db8::1", path: "/it's #1"}, secret: quoin-nas}
    disk: {claim: "123", secret: quoin-nas}
policies:
  hourly: {every: 1h, keep: 24, prefix: pvc-}
  nightly: {every: 24h, keep: 14, repository: "1.10"}
  weekly: {every: 7d, keep: 4, prefix: pvc-, repository: disk}
