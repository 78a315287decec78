{{/* The repositories of backups by their names, as JSON. */}}
{{- define "quoin.repositories" -}}
{{- $all := dict -}}
{{- range $name, $repository := .Values.backup.repositories -}}
  {{- if $repository -}}
    {{- $_ := set $all $name $repository -}}
  {{- end -}}
{{- end -}}
{{- toJson $all -}}
{{- end -}}

{{/*
The groups of movers by their components, each with its `repositories` and `port`, as JSON. No pod starts while one of
its volumes cannot be mounted, so each directory has movers of its own. The first group has the buckets, if there are any.
*/}}
{{- define "quoin.movers" -}}
{{- $repositories := include "quoin.repositories" . | fromJson -}}
{{- $buckets := dict -}}
{{- range $name, $repository := $repositories -}}
  {{- if .url -}}
    {{- $_ := set $buckets $name $repository -}}
  {{- end -}}
{{- end -}}
{{- $groups := ternary (dict) (dict "mover" (dict "repositories" $buckets "port" 7470)) (empty $buckets) -}}
{{- range $name, $repository := $repositories -}}
  {{- if not .url -}}
    {{- $short := include "quoin.backupClass" $name | trimPrefix "quoin-backup-" -}}
    {{- if gt (len $short) 24 -}}
      {{- $short = print (trunc 17 $short) "-" (sha256sum $name | trunc 6) -}}
    {{- end -}}
    {{- $port := ternary (add 7480 (mul 2 (len $groups))) 7470 (and $.Values.hostNetwork (not (empty $groups))) -}}
    {{- $_ := set $groups (ternary "mover" (print "mover-" $short) (empty $groups)) (dict "repositories" (dict $name $repository) "port" $port) -}}
  {{- end -}}
{{- end -}}
{{- toJson $groups -}}
{{- end -}}

{{/*
The file for movers with these repositories. It names the files with secrets, and contains none. A string in JSON is also
one in TOML.
*/}}
{{- define "quoin.moverConfig" -}}
{{- range $name, $repository := . }}
{{- $dir := print "/secrets/" .secret }}
[repositories.{{ toJson $name }}]
{{- range $key, $value := pick . "url" "region" "endpoint" }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- if not .url }}
url = {{ print "file:///repositories/" $name | toJson }}
{{- end }}
key_file = {{ print $dir "/key" | toJson }}
{{- if .instanceRole }}
instance_role = true
{{- else if .url }}
credentials_file = {{ print $dir "/credentials" | toJson }}
{{- end }}
{{- if .privateAuthority }}
ca_file = {{ print $dir "/ca.crt" | toJson }}
{{- end }}
{{- if .virtualHosted }}
virtual_hosted = true
{{- end }}
{{- if .uploadChecksums }}
upload_checksums = true
{{- end }}
{{- with .credentialsProfile }}
credentials_profile = {{ toJson . }}
{{- end }}
{{- with .serverSideEncryption }}
server_side_encryption = {{ toJson . }}
{{- end }}
{{- with .kmsKeyId }}
kms_key_id = {{ toJson . }}
{{- end }}
{{- with .readBackEvery }}
read_back_every = {{ toJson . }}
{{- end }}
{{- with .readBackRate }}
read_back_rate = {{ toJson . }}
{{- end }}
{{- if .customerKey }}
customer_key_file = {{ print $dir "/customer-key" | toJson }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The name of a repository's VolumeSnapshotClass. If Kubernetes would refuse its own, a hash keeps it unique. */}}
{{- define "quoin.backupClass" -}}
{{- if regexMatch "^[a-z0-9-]*[a-z0-9]$" . -}}
quoin-backup-{{ . }}
{{- else -}}
quoin-backup-{{ regexReplaceAll "[^a-z0-9]" (lower .) "-" }}-{{ sha256sum . | trunc 6 }}
{{- end -}}
{{- end -}}

{{/* Refuses the mistakes in repositories that the schema cannot put into words. */}}
{{- define "quoin.checkRepositories" -}}
{{- range $name, $repository := include "quoin.repositories" . | fromJson -}}
  {{- $key := print "backup.repositories." $name -}}
  {{- $others := omit $repository "secret" "nfs" "claim" "readBackEvery" "readBackRate" -}}
  {{- if ne (len (pick $repository "url" "nfs" "claim")) 1 -}}
    {{- fail (printf "%s needs exactly one of url, nfs and claim" $key) -}}
  {{- else if and $others (not .url) -}}
    {{- fail (printf "%s is a directory, so it takes no %s" $key (keys $others | sortAlpha | join " or ")) -}}
  {{- else if regexMatch (printf `^quoin-share-[^.]+(\.%s(\.svc(\..*)?)?)?$` $.Release.Namespace) ((.nfs).server | default "") -}}
    {{- fail (printf "%s.nfs is a share of Quoin, so the backups would be lost with the volumes: use another server" $key) -}}
  {{- else if .claim -}}
    {{- $claim := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace .claim -}}
    {{- $found := dict "name" .claim "claim" $claim "class" dict "volume" dict -}}
    {{- with ($claim.spec).storageClassName -}}
      {{- $_ := set $found "class" (lookup "storage.k8s.io/v1" "StorageClass" "" .) -}}
    {{- end -}}
    {{- with ($claim.spec).volumeName -}}
      {{- $_ := set $found "volume" (lookup "v1" "PersistentVolume" "" .) -}}
    {{- end -}}
    {{- with include "quoin.unfitClaim" (set $found "movers" (dig "movers" 2 $.Values.backup)) -}}
      {{- fail (printf "%s.claim %s" $key .) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/*
Why so many `movers` cannot keep a repository in the claim with this `name`. Takes the `claim`, its `class` and its
`volume`, which are empty if they do not exist yet, or if the chart is rendered without a cluster.
*/}}
{{- define "quoin.unfitClaim" -}}
{{- $modes := dig "spec" "accessModes" (list "ReadWriteMany") .claim -}}
{{- $drivers := list (get .class "provisioner") (dig "spec" "csi" "driver" "" .volume) -}}
{{- /* The classes of shares have another driver. */ -}}
{{- $isOfChart := eq (dig "metadata" "labels" "app.kubernetes.io/name" "" .class) "quoin" -}}
{{- if or $isOfChart (has "csi.quoin.io" $drivers) (regexMatch "^(quoin-share-|data-quoin-(manager|storage|pool)-)" .name) -}}
is stored by Quoin, so the backups would be lost with the volumes: use a claim of another driver
{{- else if eq (dig "spec" "volumeMode" "" .claim) "Block" -}}
is a block device: use a claim with a filesystem
{{- else if not (without $modes "ReadOnlyMany") -}}
is read-only: use a claim that movers can write to
{{- else if and (gt (int .movers) 1) (not (has "ReadWriteMany" $modes)) -}}
cannot be shared by {{ .movers }} movers: use one with ReadWriteMany, or set backup.movers to 1
{{- end -}}
{{- end -}}
