{{/* What the values `auto` mean in this cluster, as JSON with strings. */}}
{{- define "quoin.layout" -}}
{{- /* Decided once for all templates, so that they agree even if a node joins meanwhile. */ -}}
{{- if not .Values.layout -}}
  {{- $kept := (lookup "v1" "ConfigMap" .Release.Namespace "quoin-layout").data | default dict -}}
  {{- $nodes := list -}}
  {{- if not $kept -}}
    {{- $nodes = (lookup "v1" "Node" "" "").items -}}
    {{- /* Even if the ConfigMap is lost, the parameters of a class cannot change. */ -}}
    {{- with (lookup "storage.k8s.io/v1" "StorageClass" "" "quoin").parameters -}}
      {{- $kept = dict "copies" (get . "replicas") "minCopies" (get . "minReplicas") -}}
    {{- end -}}
  {{- end -}}
  {{- $_ := set .Values "layout" (include "quoin.decide" (dict "values" .Values "nodes" $nodes "kept" $kept)) -}}
{{- end -}}
{{- .Values.layout -}}
{{- end -}}

{{/* A given value comes first, then the kept one. An upgrade must not shrink the cluster because a node is away. */}}
{{- define "quoin.choose" -}}
{{- without (toStrings .) "auto" "" | first -}}
{{- end -}}

{{/* The layout for these `values`, `nodes`, and what was `kept` of an earlier install. */}}
{{- define "quoin.decide" -}}
{{- $v := .values -}}
{{- $workers := include "quoin.machines" (list .nodes $v.storage "false" $v.image) | int -}}
{{- $plane := include "quoin.choose" (list $v.useControlPlane (get .kept "useControlPlane") (lt $workers 3)) -}}
{{- $forManagers := include "quoin.machines" (list .nodes $v.manager $plane $v.image) | int | default 3 -}}
{{- $forStorage := include "quoin.machines" (list .nodes $v.storage $plane $v.image) | int | default 3 -}}
{{- $voters := ternary 1 3 (lt $forManagers 3) -}}
{{- $managers := include "quoin.choose" (list $v.manager.replicas (get .kept "managers") $voters) -}}
{{- $storage := include "quoin.choose" (list $v.storage.replicas (get .kept "storageNodes") $forStorage) -}}
{{- $copies := include "quoin.choose" (list $v.storageClass.replicas (get .kept "copies") (min 3 $storage)) -}}
{{- /* A tool that sees no nodes may be upgrading, and an upgrade cannot add a parameter to a class. */ -}}
{{- $isNewPair := and (not .kept) (not (empty .nodes)) (eq $copies "2") (ge (int $managers) 3) -}}
{{- $keptMin := ternary (get .kept "minCopies") "" (eq $copies (get .kept "copies")) -}}
{{- $min := include "quoin.choose" (list $v.storageClass.minReplicas $keptMin (ternary 1 "majority" $isNewPair)) -}}
{{- dict "useControlPlane" $plane "managers" $managers "storageNodes" $storage "copies" $copies "minCopies" $min | toJson -}}
{{- end -}}

{{/*
How many of the nodes can run a role. Takes the nodes, the role's values, whether the control plane counts, and `image`.
Taints that Kubernetes or the network plugin set for a while, such as not-ready, do not exclude a node.
*/}}
{{- define "quoin.machines" -}}
{{- $nodes := index . 0 -}}
{{- $role := index . 1 -}}
{{- $architectures := (last .).architectures -}}
{{- $ignored := `^node\.((cloudprovider\.)?kubernetes|cilium)\.io/` -}}
{{- if eq (index . 2) "true" -}}
  {{- $ignored = print $ignored `|^node-role\.kubernetes\.io/(control-plane|master)$` -}}
{{- end -}}
{{- $count := ternary 3 0 (empty $nodes) -}}
{{- range $node := $nodes -}}
  {{- $labels := $node.metadata.labels | default dict -}}
  {{- $fits := or (empty $architectures) (has (get $labels "kubernetes.io/arch") $architectures) -}}
  {{- range $key, $value := merge (dict "kubernetes.io/os" "linux") ($role.nodeSelector | default dict) -}}
    {{- $fits = and $fits (hasKey $labels $key) (eq (get $labels $key) $value) -}}
  {{- end -}}
  {{- range $taint := ($node.spec).taints -}}
    {{- $tolerated := or (eq $taint.effect "PreferNoSchedule") (regexMatch $ignored $taint.key) -}}
    {{- range $role.tolerations -}}
      {{- $key := has (get . "key") (list "" $taint.key) -}}
      {{- $effect := has (get . "effect") (list "" $taint.effect) -}}
      {{- $value := or (eq (get . "operator") "Exists") (eq (get . "value") (get $taint "value")) -}}
      {{- $tolerated = or $tolerated (and $key $effect $value) -}}
    {{- end -}}
    {{- $fits = and $fits $tolerated -}}
  {{- end -}}
  {{- $count = add $count (ternary 1 0 $fits) -}}
{{- end -}}
{{- $count -}}
{{- end -}}
