# Tells KubeVirt's importer, CDI, what Quoin's classes can do. CDI creates an empty profile for each class, so this is a
# patch:
#
#   kubectl patch storageprofile quoin --type merge --patch-file deploy/helm/storage-profile.yaml
spec:
  # In order of preference. Only the first allows live migration.
  claimPropertySets:
    - {accessModes: [ReadWriteMany], volumeMode: Block}
    - {accessModes: [ReadWriteOnce], volumeMode: Block}
    - {accessModes: [ReadWriteOnce], volumeMode: Filesystem}
  # Clones are thin, and need no VolumeSnapshotClass.
  cloneStrategy: csi-clone
