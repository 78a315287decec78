# The process behind every /dev/nbdN of a machine. It holds their requests while the gateway is replaced.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  {{- include "quoin.metadata" (list . "attach") | nindent 2 }}
spec:
  updateStrategy:
    type: {{ .Values.attach.updateStrategy | default "RollingUpdate" }}
    {{- if ne (toString .Values.attach.updateStrategy) "OnDelete" }}
    # No surge: a new daemon shows that it works only once the old one is gone, and a broken one must stop the upgrade.
    rollingUpdate: {maxUnavailable: {{ toJson .Values.node.maxUnavailable }}}
    {{- end }}
  minReadySeconds: 5
  selector:
    matchLabels: {{ include "quoin.selector" "attach" }}
  template:
    metadata:
      labels: {{ include "quoin.selector" "attach" }}
    spec:
      serviceAccountName: quoin-attach
      automountServiceAccountToken: false
      {{- include "quoin.daemon" . | nindent 6 }}
      # Before Linux 6.4, NBD's netlink interface only exists in the machine's own network namespace.
      hostNetwork: true
      containers:
        - name: attach
          {{- include "quoin.container" (list . .Values.attach) | nindent 10 }}
            - {name: QUOIN_DEAD_TIMEOUT, value: {{ .Values.attach.deadTimeout }}}
            - {name: QUOIN_BUSY_POLL, value: {{ .Values.attach.busyPoll | default "400us" }}}
          {{- include "quoin.shutdown" "20s" | nindent 10 }}
          args: [attach-daemon]
          # There is no liveness probe: a false alarm would stall every disk of the machine.
          readinessProbe:
            exec:
              command: [quoin, attach-daemon, --check]
            timeoutSeconds: 10
          securityContext: {privileged: true}
          volumeMounts:
            - {name: dev, mountPath: /dev}
            - {name: run, mountPath: /run/quoin}
      volumes:
        - {name: dev, hostPath: {path: /dev, type: Directory}}
        - {name: run, hostPath: {path: /run/quoin, type: DirectoryOrCreate}}
