{{- $class := .Values.storageClass }}
{{- $layout := include "quoin.layout" . | fromJson }}
{{- $classes := dict }}
{{- $returning := include "quoin.returning" . | fromJson }}
{{- $usual := dict "copies" $layout.copies "minCopies" $layout.minCopies "zones" $class.zones }}
{{- if $class.create }}
  {{- $classes = dict "quoin" (merge (dict "isDefault" $class.default) $usual) "quoin-retain" $usual }}
{{- end }}
{{- if $returning }}
  {{- $_ := set $classes "quoin-returning" (merge (dict "isDefault" .Values.returning.default) $usual $returning) }}
{{- end }}
{{- if and $classes (gt (int $layout.minCopies) (int $layout.copies)) }}
  {{- fail (printf "storageClass.minReplicas is %s, but volumes have only %s copies" $layout.minCopies $layout.copies) }}
{{- end }}
{{- range $component, $pool := include "quoin.pools" . | fromJson }}
  {{- $own := $pool.storageClass | default dict }}
  {{- if dig "create" $class.create $own }}
    {{- /* The copies do not follow the pool's size, because the parameters of a class cannot change when it grows. */}}
    {{- $copies := $own.replicas | default $layout.copies | toString }}
    {{- $min := $own.minReplicas | default (ternary $layout.minCopies "majority" (empty $own.replicas)) | toString }}
    {{- if gt (int $copies) (int $pool.replicas) }}
      {{- fail (printf "pools.%s has too few storage nodes for %s copies: raise its replicas, or set its storageClass.replicas" $pool.pool $copies) }}
    {{- else if gt (int $min) (int $copies) }}
      {{- fail (printf "pools.%s.storageClass.minReplicas is %s, but volumes have only %s copies" $pool.pool $min $copies) }}
    {{- else if and $own.returning (not $returning) }}
      {{- fail (printf "pools.%s.storageClass.returning needs returning.repository and returning.site" $pool.pool) }}
    {{- end }}
    {{- $volumes := dict "pool" $pool.pool "copies" $copies "minCopies" $min "zones" (dig "zones" $class.zones $own) }}
    {{- $_ := set $classes (print "quoin-" $component) (merge $volumes (ternary dict $returning (empty $own.returning))) }}
  {{- end }}
{{- end }}
{{- range $name, $volumes := $classes }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  {{- include "quoin.clusterMetadata" (list $ $name) | nindent 2 }}
    {{- with $volumes.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- if $volumes.isDefault }}
  annotations:
    storageclass.kubernetes.io/is-default-class: "true"
  {{- end }}
provisioner: csi.quoin.io
reclaimPolicy: {{ ternary "Retain" "Delete" (eq $name "quoin-retain") }}
allowVolumeExpansion: true
volumeBindingMode: WaitForFirstConsumer
parameters:
  {{- with $volumes.pool }}
  pool: {{ quote . }}
  {{- end }}
  {{- with $volumes.zones }}
  zones: {{ sortAlpha . | join "," | quote }}
  {{- end }}
  {{- range $key, $value := $volumes.parameters }}
  {{ $key }}: {{ quote $value }}
  {{- end }}
  replicas: {{ quote $volumes.copies }}
  {{- if ne $volumes.minCopies "majority" }}
  minReplicas: {{ quote $volumes.minCopies }}
  {{- end }}
  durability: {{ $class.durability }}
  {{- with $class.encrypt }}
  encrypt: {{ quote . }}
  {{- end }}
  csi.storage.k8s.io/fstype: {{ $class.fsType }}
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
{{- range $role, $_ := include "quoin.localClasses" . | fromJson }}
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
