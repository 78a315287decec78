# Every role on one node, in its own network. The end-to-end tests start these pods, and try them as an ordinary user.
hostNetwork: true
manager: {replicas: 1}
storage: {replicas: 1, settings: {journal_file_size: 4MiB}}
node: {loadModule: false}
encryption: {secret: volume-keys}
backup:
  repositories:
    nas: {nfs: {server: nas.example.net, path: /export/quoin}, secret: repository}
console: {enabled: true}
