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
        spec:
          restartPolicy: Never
          serviceAccountName: quoin-node
          automountServiceAccountToken: false
          {{- /* It needs a gateway on its machine, whose socket belongs to root. */}}
          {{- include "quoin.pod" (list $ (dict "nodeSelector" $.Values.node.nodeSelector "priorityClassName" "")) | nindent 10 }}
          {{- include "quoin.network" $ | nindent 10 }}
          securityContext:
            runAsUser: 0
            runAsGroup: 0
            seLinuxOptions: {type: spc_t, level: s0}
          containers:
            - name: drill
              {{- include "quoin.container" (list $ $.Values.node) | nindent 14 }}
              args:
                - backup
                - drill
                - {{ include "quoin.text" (print "--policy=" $name) }}
                - --gateway=unix:///run/quoin/nbd.sock
                - --manager={{ include "quoin.managers" $ }}
              {{- include "quoin.confined" $ | nindent 14 }}
              volumeMounts: [{name: run, mountPath: /run/quoin, readOnly: true}]
          volumes: [{name: run, hostPath: {path: /run/quoin, type: Directory}}]
{{- end }}
{{- end }}
