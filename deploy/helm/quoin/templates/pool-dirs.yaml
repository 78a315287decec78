{{- range $pool := include "quoin.pools" . | fromJson }}
{{- if $pool.dir }}
{{- $component := print "dirs-" $pool.pool }}
{{- $dataDir := dir $pool.dir }}
{{- $small := dict "resources" (dict "requests" (dict "cpu" "1m" "memory" "4Mi")) }}
---
# Creates the directory of a pool's local volumes. quoin-node cannot: it also runs on machines without that disk, and a
# new pool would restart all gateways.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  {{- include "quoin.metadata" (list $ $component) | nindent 2 }}
spec:
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 100%}
  selector:
    matchLabels: {{ include "quoin.selector" $component }}
  template:
    metadata:
      labels: {{ include "quoin.selector" $component }}
    spec:
      # This account has no role in Quoin, and may use host paths on OpenShift.
      serviceAccountName: quoin-attach
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      {{- include "quoin.pod" (list $ $pool) | nindent 6 }}
      {{- include "quoin.tolerations" (list $ $pool) | nindent 6 }}
      {{- include "quoin.affinity" (list $) | nindent 6 }}
      securityContext:
        runAsUser: 0
        runAsGroup: 0
        seLinuxOptions: {type: spc_t, level: s0}
      initContainers:
        - name: mkdir
          {{- include "quoin.container" (list $ $small) | nindent 10 }}
          command: [mkdir, -p, {{ include "quoin.text" (printf "/parent/%s/%s" (base $dataDir) (base $pool.dir)) }}]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            # The disk may belong to another user.
            capabilities: {drop: [ALL], add: [DAC_OVERRIDE]}
          volumeMounts: [{name: parent, mountPath: /parent}]
      containers:
        # It mounts nothing, so that the disk of a drained machine can be taken out.
        - name: idle
          {{- include "quoin.container" (list $ $small) | nindent 10 }}
          command: [sleep, infinity]
          {{- include "quoin.confined" $ | nindent 10 }}
      volumes:
        # The pod waits while this is missing, because the disk is probably not mounted.
        - {name: parent, hostPath: {path: {{ dir $dataDir | toJson }}, type: Directory}}
{{- end }}
{{- end }}
