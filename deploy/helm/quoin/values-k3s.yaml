# k3s works with the defaults. These two are listed because guides for other drivers often change them.

# Only very old installations have it below /var/lib/rancher/k3s/agent.
kubeletDir: /var/lib/kubelet
storageClass:
  # k3s has a default class of its own, local-path.
  default: false
