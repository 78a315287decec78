# Every kind of repository, with text that TOML, YAML, Helm or kubelet could mistake for something else.
backup:
  serviceAccountAnnotations: {eks.amazonaws.com/role-arn: "arn:aws:iam::111122223333:role/backups"}
  repositories:
    amazon: {url: "s3://example-backups", region: eu-central-1, secret: quoin.amazon, instanceRole: true, customerKey: true}
    "1.10":
      url: 's3://example-backups/it''s "#1" \n $(POD_IP) {{ . }} <é>: [a]'
      region: "123"
      endpoint: https://s3.example.net:9000
      secret: "true"
      privateAuthority: true
      virtualHosted: true
      uploadChecksums: true
      credentialsProfile: my "backups"
      serverSideEncryption: aws:kms
      kmsKeyId: arn:aws:kms:eu-central-1:111122223333:alias/backups
    same-secret: {url: "s3://other/", endpoint: "http://[::1]:9000", secret: "true"}
    removed: null
snapshots:
  enabled: true
console: {enabled: true}
ioFlusher: true
