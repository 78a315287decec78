# The end-to-end tests run the server of `files`.
shares:
  files:
    size: 200Gi
    clients: [192.0.2.0/24, 198.51.100.1, "2001:db8::/64", "2001:db8:1::1"]
  "123":
    size: 1T
    clients: [192.0.2.1/32]
    class: "456"
    privilegedPorts: false
    priorityClassName: ""
    nodeSelector: {example.net/files: "true"}
    tolerations: [{key: dedicated, value: files, effect: NoSchedule}]
    resources:
      limits: {memory: 4Gi}
  removed: null
