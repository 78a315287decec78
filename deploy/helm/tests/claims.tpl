{{/* Fails unless each claim for a repository is refused with these words, or accepted if there are none. */}}
{{- define "claims" }}
- {}
- {claim: {spec: {accessModes: [ReadWriteMany]}}, class: {provisioner: nfs.csi.k8s.io}}
- {claim: {spec: {accessModes: [ReadWriteOncePod]}}, movers: 1}
- {claim: {spec: {accessModes: [ReadWriteOnce]}}, words: set backup.movers to 1}
- {claim: {spec: {accessModes: [ReadOnlyMany]}}, movers: 1, words: read-only}
- {claim: {spec: {volumeMode: Block}}, words: block device}
- {class: {provisioner: csi.quoin.io}, words: stored by Quoin}
- {class: {provisioner: nfs.csi.k8s.io, metadata: {labels: {app.kubernetes.io/name: quoin}}}, words: stored by Quoin}
- {volume: {spec: {csi: {driver: csi.quoin.io}}}, words: stored by Quoin}
{{- end }}

{{- range include "claims" . | fromYamlArray }}
  {{- $said := include "quoin.unfitClaim" (merge . (dict "name" "backups" "movers" 2 "claim" dict "class" dict "volume" dict)) }}
  {{- if not (ternary (empty $said) (contains (.words | default "") $said) (empty .words)) }}
    {{- fail (printf "%s gives `%s`" (toJson .) $said) }}
  {{- end }}
{{- end }}
