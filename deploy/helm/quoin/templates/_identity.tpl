{{/* Not empty if the pods get identities. */}}
{{- define "quoin.secure" -}}
{{- if ne (toString .Values.identity.enabled) "false" -}}
true
{{- end -}}
{{- end -}}

{{/* The names of the CAs' Secrets, with commas. */}}
{{- define "quoin.caSecrets" -}}
{{ .Values.identity.caSecrets | default (list "quoin-ca") | join "," }}
{{- end -}}

{{/* Those that the managers create if they are missing. Any other may be one that cert-manager is about to create. */}}
{{- define "quoin.generatedSecrets" -}}
{{- $names := list -}}
{{- range include "quoin.caSecrets" . | splitList "," -}}
  {{- if regexMatch "^quoin-ca(-[0-9]+)?$" . -}}
    {{- $names = append $names . -}}
  {{- end -}}
{{- end -}}
{{- join "," $names -}}
{{- end -}}

{{/* The variables of a container that joins, and mounts the volume `join` at /join. Takes its identity's file. */}}
{{- define "quoin.joinVariables" -}}
- {name: QUOIN_JOIN, value: /join/token}
- {name: QUOIN_JOIN_CA, value: /join/ca.crt}
- {name: QUOIN_IDENTITY, value: {{ quote . }}}
{{- end -}}

{{/* The ConfigMap is optional because the managers make it, and they wait for the operator and quoin-node. */}}
{{- define "quoin.joinVolume" -}}
- name: join
  projected:
    sources:
      - serviceAccountToken: {audience: quoin, expirationSeconds: 3600, path: token}
      - configMap: {name: quoin-ca-certificates, optional: true, items: [{key: ca.crt, path: ca.crt}]}
{{- end -}}
