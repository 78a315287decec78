# Turns off everything that is on by default.
manager: {replicas: 1, priorityClassName: "", resources: null, nodeSelector: null, tolerations: null}
storage: {replicas: 1, settings: null, nodeSelector: null}
controller: {replicas: 1}
priorityQuota: false
identity: {enabled: false}
attach: {updateStrategy: OnDelete}
node: {loadModule: false}
failover: {enabled: false}
storageClass: {create: false}
snapshots: {enabled: false}
networkPolicy: {enabled: false}
