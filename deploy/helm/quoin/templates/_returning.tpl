{{/*
The parameters and labels of a class whose claims come back from their backups, as JSON. It is empty if the values
do not ask for that. A claim without a backup would come back empty, so a policy has to cover the class.
*/}}
{{- define "quoin.returning" -}}
{{- $given := .Values.returning | default dict -}}
{{- $result := dict -}}
{{- if or $given.repository $given.site $given.policy $given.default -}}
  {{- if not (and $given.repository $given.site) -}}
    {{- fail "set both returning.repository, which has the backups, and returning.site, which tells this cluster from others that use it" -}}
  {{- else if not (hasKey (include "quoin.repositories" . | fromJson) $given.repository) -}}
    {{- fail (printf "returning.repository is %s, but backup.repositories has no such entry" $given.repository) -}}
  {{- else if and $given.default .Values.storageClass.create .Values.storageClass.default -}}
    {{- fail "only one class can be the default: turn off storageClass.default or returning.default" -}}
  {{- else if hasKey (include "quoin.shares" . | fromJson) "returning" -}}
    {{- fail "shares.returning already has the class quoin-returning" -}}
  {{- else if has "quoin-returning" (list .Values.manager.volume.storageClass .Values.storage.volume.storageClass) -}}
    {{- fail "Quoin cannot keep its own data in the class quoin-returning" -}}
  {{- end -}}
  {{- $result = dict "parameters" (dict "restoreFrom" $given.repository "site" $given.site) -}}
  {{- with include "quoin.returningPolicy" . -}}
    {{- if not (regexMatch "^[A-Za-z0-9](.*[A-Za-z0-9])?$" .) -}}
      {{- fail (printf "a label of a class cannot name policies.%s: give it `prefix: pvc-`, or a name that begins and ends with a letter or digit" .) -}}
    {{- end -}}
    {{- $_ := set $result "labels" (dict (print "policy.csi.quoin.io/" .) "true") -}}
  {{- end -}}
{{- end -}}
{{- toJson $result -}}
{{- end -}}

{{/* The policy that such a class has to name. Empty if one covers all claims by its prefix. */}}
{{- define "quoin.returningPolicy" -}}
{{- $given := .Values.returning -}}
{{- $names := list -}}
{{- $isCovered := false -}}
{{- range $name, $policy := .Values.policies -}}
  {{- if eq (($policy).repository | default "") $given.repository -}}
    {{- $names = append $names $name -}}
    {{- $isCovered = or $isCovered (and (hasKey $policy "prefix") (hasPrefix $policy.prefix "pvc-")) -}}
  {{- end -}}
{{- end -}}
{{- if not $names -}}
  {{- fail (printf "no claim could return, because no policy backs up to %s: add one with `repository: %s` to policies" $given.repository $given.repository) -}}
{{- else if and $given.policy (not (has $given.policy $names)) -}}
  {{- fail (printf "returning.policy must be one that backs up to %s: %s" $given.repository (join " or " $names)) -}}
{{- else if $given.policy -}}
  {{- $given.policy -}}
{{- else if not $isCovered -}}
  {{- if gt (len $names) 1 -}}
    {{- fail (printf "set returning.policy to the one that backs up the returning claims: %s" (join " or " $names)) -}}
  {{- end -}}
  {{- first $names -}}
{{- end -}}
{{- end -}}
