{{- $secure := include "quoin.secure" . }}
{{- range $name, $policy := .Values.policies }}
{{- if ($policy).drillEvery }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- /* A policy's name may be too long for a CronJob. */}}
  {{- include "quoin.metadata" (list $ (print "drill-" (sha256sum $name | trunc 8))) | nindent 2 }}
  annotations: {quoin.io/policy: {{ toJson $name }}}
spec:
  # Each run makes only the drills that are due.
  schedule: "0 * * * *"
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 0
      activeDeadlineSeconds: 43200
      template:
        metadata:
          labels: {{ include "quoin.selector" "drill" }}
          {{- with $.Values.podAnnotations }}
          annotations: {{ toJson . }}
          {{- end }}
        spec:
          restartPolicy: Never
          serviceAccountName: quoin-{{ if $secure }}drill{{ else }}node{{ end }}
          automountServiceAccountToken: false
          {{- /* It needs a gateway on its machine, whose socket belongs to root. */}}
          {{- include "quoin.pod" (list $ (dict "nodeSelector" $.Values.node.nodeSelector "priorityClassName" "")) | nindent 10 }}
          {{- include "quoin.affinity" (list $) | nindent 10 }}
          {{- include "quoin.network" $ | nindent 10 }}
          securityContext:
            runAsUser: 0
            runAsGroup: 0
            seLinuxOptions: {type: spc_t, level: s0}
          {{- if $secure }}
          initContainers:
            - name: login
              {{- include "quoin.container" (list $ $.Values.node) | nindent 14 }}
                - {name: QUOIN_MANAGER, value: {{ include "quoin.managers" $ | quote }}}
                - {name: QUOIN_JOIN_CA, value: /join/ca.crt}
                - {name: QUOIN_IDENTITY, value: /identity/identity.pem}
              args: [login, /join/token]
              {{- include "quoin.confined" $ | nindent 14 }}
              volumeMounts: [{name: join, mountPath: /join, readOnly: true}, {name: identity, mountPath: /identity}]
          {{- end }}
          containers:
            - name: drill
              {{- include "quoin.container" (list $ $.Values.node) | nindent 14 }}
                {{- if $secure }}
                - {name: QUOIN_IDENTITY, value: /identity/identity.pem}
                {{- end }}
              args:
                - backup
                - drill
                - {{ include "quoin.text" (print "--policy=" $name) }}
                - --gateway=unix:///run/quoin/nbd.sock
                - --gateway-name=$(NODE_NAME)
                - --manager={{ include "quoin.managers" $ }}
              {{- include "quoin.confined" $ | nindent 14 }}
              volumeMounts:
                - {name: run, mountPath: /run/quoin, readOnly: true}
                {{- if $secure }}
                - {name: identity, mountPath: /identity, readOnly: true}
                {{- end }}
          volumes:
            - {name: run, hostPath: {path: /run/quoin, type: Directory}}
            {{- if $secure }}
            - {name: identity, emptyDir: {medium: Memory}}
            {{- include "quoin.joinVolume" $ | nindent 12 }}
            {{- end }}
{{- end }}
{{- end }}
