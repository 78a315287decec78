{{- $class := .Values.storageClass }}
{{- $layout := include "quoin.layout" . | fromJson }}
{{- if $class.create }}
{{- if gt (int $layout.minCopies) (int $layout.copies) }}
  {{- fail (printf "storageClass.minReplicas is %s, but volumes have only %s copies" $layout.minCopies $layout.copies) }}
{{- end }}
{{- range $name, $policy := dict "quoin" "Delete" "quoin-retain" "Retain" }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  {{- include "quoin.clusterMetadata" (list $ $name) | nindent 2 }}
  {{- if and $class.default (eq $name "quoin") }}
  annotations:
    storageclass.kubernetes.io/is-default-class: "true"
  {{- end }}
provisioner: csi.quoin.io
reclaimPolicy: {{ $policy }}
allowVolumeExpansion: true
volumeBindingMode: WaitForFirstConsumer
parameters:
  replicas: {{ quote $layout.copies }}
  {{- if ne $layout.minCopies "majority" }}
  minReplicas: {{ quote $layout.minCopies }}
  {{- end }}
  durability: {{ $class.durability }}
  {{- with $class.encrypt }}
  encrypt: {{ quote . }}
  {{- end }}
  csi.storage.k8s.io/fstype: {{ $class.fsType }}
{{- end }}
{{- end }}
{{- if include "quoin.snapshots" . }}
{{- if include "quoin.makesClass" (list . "snapshot" "VolumeSnapshotClass" "quoin") }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  {{- include "quoin.clusterMetadata" (list . "quoin") | nindent 2 }}
  {{- if .Values.snapshots.default }}
  annotations:
    snapshot.storage.kubernetes.io/is-default-class: "true"
  {{- end }}
driver: csi.quoin.io
deletionPolicy: Delete
{{- end }}
{{- range $name, $_ := include "quoin.repositories" . | fromJson }}
{{- if include "quoin.makesClass" (list $ "snapshot" "VolumeSnapshotClass" (include "quoin.backupClass" $name)) }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  {{- include "quoin.clusterMetadata" (list $ (include "quoin.backupClass" $name)) | nindent 2 }}
driver: csi.quoin.io
# Deleting a namespace deletes its VolumeSnapshots, which must not take the backups with them.
deletionPolicy: Retain
parameters:
  repository: {{ toJson $name }}
{{- end }}
{{- end }}
{{- end }}
{{- if include "quoin.groupSnapshots" . }}
{{- if include "quoin.makesClass" (list . "groupsnapshot" "VolumeGroupSnapshotClass" "quoin") }}
---
apiVersion: groupsnapshot.storage.k8s.io/v1
kind: VolumeGroupSnapshotClass
metadata:
  {{- include "quoin.clusterMetadata" (list . "quoin") | nindent 2 }}
  {{- if .Values.snapshots.default }}
  annotations:
    groupsnapshot.storage.kubernetes.io/is-default-class: "true"
  {{- end }}
driver: csi.quoin.io
deletionPolicy: Delete
{{- end }}
{{- end }}
{{- range $role, $_ := include "quoin.localDirs" . | fromJson }}
---
# Only for Quoin's own pods. The operator gives each claim a local volume, which keeps the pod where its data is.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  {{- include "quoin.clusterMetadata" (list $ (print "quoin-local-" $role)) | nindent 2 }}
provisioner: csi.quoin.io/local
reclaimPolicy: Retain
volumeBindingMode: WaitForFirstConsumer
{{- end }}
