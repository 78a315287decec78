{{/* Names do not contain the release's name: a cluster has one CSI driver of a name, and so one Quoin. */}}

{{/* The labels of a component that never change, for selectors, pods and claims. */}}
{{- define "quoin.selector" -}}
{app.kubernetes.io/name: quoin, app.kubernetes.io/component: {{ . }}}
{{- end -}}

{{- define "quoin.labels" -}}
app.kubernetes.io/name: quoin
app.kubernetes.io/instance: {{ quote .Release.Name }}
app.kubernetes.io/version: {{ quote .Chart.AppVersion }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{/* Takes the root, a component, and optionally more labels. */}}
{{- define "quoin.metadata" -}}
{{- $ := first . -}}
{{- $labels := set (include "quoin.labels" $ | fromYaml) "app.kubernetes.io/component" (index . 1) -}}
name: quoin-{{ index . 1 }}
namespace: {{ quote $.Release.Namespace }}
labels:
  {{- merge $labels (slice . 2 | first | default dict) | toYaml | nindent 2 }}
{{- end -}}

{{/* The same for an object outside of namespaces. Takes the root and the whole name. */}}
{{- define "quoin.clusterMetadata" -}}
name: {{ last . }}
labels:
  {{- include "quoin.labels" (first .) | nindent 2 }}
{{- end -}}

{{/* A pod's first search domain completes these names, so the cluster's domain need not be known. */}}
{{- define "quoin.peers" -}}
{{- range until (int (include "quoin.layout" . | fromJson).managers) -}}
{{ if . }},{{ end }}{{ add1 . }}=quoin-manager-{{ add1 . }}.quoin-manager:7400
{{- end -}}
{{- end -}}

{{- define "quoin.managers" -}}
{{ regexReplaceAll "[0-9]+=" (include "quoin.peers" .) "" }}
{{- end -}}

{{- define "quoin.anyAddress" -}}
{{ ternary "[::]" "0.0.0.0" .Values.ipv6 }}
{{- end -}}

{{/*
What follows an image's repository. Takes the root, the image's values, and its tag. A digest that came with a packed
chart gives way to a user's tag, and to a later chart, to which `helm upgrade --reuse-values` hands the old defaults.
*/}}
{{- define "quoin.tagOrDigest" -}}
{{- $ := first . -}}
{{- $image := index . 1 | default dict -}}
{{- $release := get ($.Values.releaseDigests | default dict) ($image.digest | default "") -}}
{{- $givesWay := and $release (or $image.tag (ne $release $.Chart.AppVersion)) -}}
{{ if and $image.digest (not $givesWay) }}@{{ $image.digest }}{{ else }}:{{ last . }}{{ end }}
{{- end -}}

{{- define "quoin.image" -}}
{{ .Values.image.repository }}
{{- include "quoin.tagOrDigest" (list . .Values.image (.Values.image.tag | default .Chart.AppVersion)) }}
{{- end -}}

{{/* Not empty if Kubernetes is too old for VolumeAttributesClasses, and for the sidecars that are made for them. */}}
{{- define "quoin.olderKubernetes" -}}
{{- if semverCompare "<1.34.0-0" .Capabilities.KubeVersion.Version -}}
true
{{- end -}}
{{- end -}}

{{/* The roles whose data is below dataDir, with their directories, as JSON. */}}
{{- define "quoin.localDirs" -}}
{{- $dirs := dict -}}
{{- range list "manager" "storage" -}}
  {{- if not (get $.Values .).volume.storageClass -}}
    {{- $_ := set $dirs . (print $.Values.dataDir "/" . | clean) -}}
  {{- end -}}
{{- end -}}
{{- toJson $dirs -}}
{{- end -}}

{{/* Not empty if snapshots are offered. */}}
{{- define "quoin.snapshots" -}}
{{- $wanted := toString .Values.snapshots.enabled -}}
{{- if or (eq $wanted "true") (and (eq $wanted "auto") (.Capabilities.APIVersions.Has "snapshot.storage.k8s.io/v1")) -}}
true
{{- end -}}
{{- end -}}

{{/* Not empty if group snapshots are offered. Without their API, the sidecar would stop taking any snapshots. */}}
{{- define "quoin.groupSnapshots" -}}
{{- if and (include "quoin.snapshots" .) (.Capabilities.APIVersions.Has "groupsnapshot.storage.k8s.io/v1") -}}
true
{{- end -}}
{{- end -}}

{{/*
Not empty if the chart makes a class for snapshots. Takes the root, the first word of the API group, the kind and the
name. A user's own class of that name is left alone, because Helm would refuse the whole upgrade.
*/}}
{{- define "quoin.makesClass" -}}
{{- $ := first . -}}
{{- if ne (toString $.Values.snapshots.createClasses) "false" -}}
  {{- $found := lookup (print (index . 1) ".storage.k8s.io/v1") (index . 2) "" (last .) -}}
  {{- if or (not $found) (eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $found) $.Release.Name) -}}
true
  {{- end -}}
{{- end -}}
{{- end -}}
