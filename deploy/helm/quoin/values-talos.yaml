# Talos enforces the pod security level `baseline`, so label the namespace first (docs/kubernetes/chart.md).
# Kubelet runs in a container and has to see the data directory. Add this to the configuration of every machine:
#
#   machine:
#     kernel:
#       modules:
#         - name: nbd
#     kubelet:
#       extraMounts:
#         - {source: /var/lib/quoin, destination: /var/lib/quoin, type: bind, options: [bind, rshared, rw]}

dataDir: /var/lib/quoin
node:
  # Talos lets no container load modules.
  loadModule: false
