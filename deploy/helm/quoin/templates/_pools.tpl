{{/*
The pools by their components, pool-NAME, with all defaults, as JSON. Null removes one that earlier values had.
Kubelet changes the group of everything in a local volume, so that is `dir`, a directory of our own below dataDir.
*/}}
{{- define "quoin.pools" -}}
{{- $pools := dict -}}
{{- range $name, $given := .Values.pools -}}
  {{- if $given -}}
    {{- $pool := merge (dict "pool" $name "port" 7410) (omit $.Values.storage "names" "settings" "volume") -}}
    {{- range $key, $value := $given -}}
      {{- $_ := set $pool $key $value -}}
    {{- end -}}
    {{- $_ := set $pool "volume" (merge (dict) ($given.volume | default dict) (dict "size" "100Gi")) -}}
    {{- /* The NetworkPolicy opens admin ports on all pods, so no pod behind it may serve data on one of those. */ -}}
    {{- if not $.Values.hostNetwork -}}
      {{- $_ := set $pool "port" 7410 -}}
    {{- end -}}
    {{- with $given.dataDir -}}
      {{- $_ := set $pool "dir" (print . "/pool-" $name | clean) -}}
    {{- end -}}
    {{- $_ := set $pools (print "pool-" $name) $pool -}}
  {{- end -}}
{{- end -}}
{{- toJson $pools -}}
{{- end -}}

{{/* The directories of all components with local volumes, as JSON. */}}
{{- define "quoin.localClasses" -}}
{{- $dirs := include "quoin.localDirs" . | fromJson -}}
{{- range $component, $pool := include "quoin.pools" . | fromJson -}}
  {{- with $pool.dir -}}
    {{- $_ := set $dirs $component . -}}
  {{- end -}}
{{- end -}}
{{- toJson $dirs -}}
{{- end -}}

{{/* Refuses the mistakes in pools that the schema cannot see. */}}
{{- define "quoin.checkPools" -}}
{{- $ports := dict "7400" "manager" "7401" "manager" "7410" "storage" "7411" "storage" "7421" "node" "7441" "node" "7470" "mover" "7471" "mover" -}}
{{- range $component, $group := include "quoin.movers" . | fromJson -}}
  {{- $ports = merge $ports (dict (toString (int .port)) $component (toString (add1 .port)) $component) -}}
{{- end -}}
{{- range $component, $pool := include "quoin.pools" . | fromJson -}}
  {{- $key := print "pools." $pool.pool -}}
  {{- if eq $pool.pool "default" -}}
    {{- fail "the pool `default` has its values in `storage`: give pools.default another name" -}}
  {{- else if hasPrefix "/dev/" ($pool.dir | default "") -}}
    {{- fail (printf "%s.dataDir is a device: mount it, and name a directory on it" $key) -}}
  {{- else if eq (empty $pool.dir) (empty $pool.volume.storageClass) -}}
    {{- fail (printf "%s needs either dataDir or volume.storageClass" $key) -}}
  {{- end -}}
  {{- range $other, $dir := omit (include "quoin.localClasses" $ | fromJson) $component -}}
    {{- if and $pool.dir (or (hasPrefix (print $dir "/") $pool.dir) (and (ne $other "manager") (eq (dir $dir) (dir $pool.dir)))) -}}
      {{- fail (printf "quoin-%s already uses %s: set %s.dataDir to a directory on another disk" $other $pool.dataDir $key) -}}
    {{- end -}}
  {{- end -}}
  {{- range $port := list (int $pool.port) (add1 $pool.port) | toStrings -}}
    {{- if and $.Values.hostNetwork (hasKey $ports $port) -}}
      {{- fail (printf "with hostNetwork, quoin-%s already uses port %s: set %s.port to the first of two free ports, such as 7510 or 7520" (get $ports $port) $port $key) -}}
    {{- end -}}
    {{- $_ := set $ports $port $component -}}
  {{- end -}}
  {{- range $pod, $_ := $pool.names -}}
    {{- if not (regexMatch (printf "^quoin-%s-[1-9][0-9]*$" $component) $pod) -}}
      {{- fail (printf "%s.names has %s, but its pods are called quoin-%s-1 and so on" $key $pod $component) -}}
    {{- end -}}
  {{- end -}}
  {{- range $share, $_ := pick (include "quoin.shares" $ | fromJson) $component (print "local-" $component) -}}
    {{- fail (printf "shares.%s already has the class quoin-%s: give %s another name" $share $share $key) -}}
  {{- end -}}
{{- end -}}
{{- end -}}
