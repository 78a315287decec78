# The process behind every /dev/nbdN of a machine. It holds their requests while the gateway is replaced.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  {{- include "quoin.metadata" (list . "attach") | nindent 2 }}
spec:
  updateStrategy:
    type: {{ .Values.attach.updateStrategy | default "RollingUpdate" }}
    {{- if ne (toString .Values.attach.updateStrategy) "OnDelete" }}
    # The old daemon is stopped only when the new one runs and waits for its disks, so no image pull stalls them.
    rollingUpdate: {maxSurge: {{ toJson .Values.node.maxUnavailable }}, maxUnavailable: 0}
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
          args: [attach-daemon, --dead-timeout={{ .Values.attach.deadTimeout }}, --shutdown-wait=20s]
          {{- include "quoin.announceStop" . | nindent 10 }}
          # There is no liveness probe: a false alarm would stall every disk of the machine. A daemon that waits for
          # its predecessor is ready, because that one answers.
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
