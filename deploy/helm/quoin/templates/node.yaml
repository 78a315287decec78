{{- $any := include "quoin.anyAddress" . -}}
{{- $secure := include "quoin.secure" . -}}
{{- $kubelet := clean .Values.kubeletDir -}}
{{- $plugin := print $kubelet "/plugins/csi.quoin.io" -}}
{{- $localDirs := include "quoin.localDirs" . | fromJson -}}
{{- $keys := .Values.encryption.secret -}}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  {{- include "quoin.metadata" (list . "node") | nindent 2 }}
spec:
  # There is no surge, because a machine has one gateway at a time. Its disks wait for the next one.
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: {{ toJson .Values.node.maxUnavailable }}
  minReadySeconds: 5
  selector:
    matchLabels: {{ include "quoin.selector" "node" }}
  template:
    metadata:
      labels: {{ include "quoin.selector" "node" }}
      annotations:
        kubectl.kubernetes.io/default-container: node
        {{- include "quoin.podAnnotations" . }}
    spec:
      serviceAccountName: quoin-node
      automountServiceAccountToken: false
      {{- include "quoin.daemon" . | nindent 6 }}
      {{- include "quoin.network" . | nindent 6 }}
      {{- if .Values.node.loadModule }}
      initContainers:
        # A machine without the module can still store data. It gets no pods with volumes.
        - name: load-nbd
          {{- include "quoin.container" (list . .Values.node) | nindent 10 }}
          command:
            - sh
            - -c
            - >-
              [ -d /sys/module/nbd ] || modprobe nbd ||
              echo "This machine cannot attach volumes. Load its kernel module nbd, then delete this pod."
              | tee /dev/termination-log
          securityContext: {privileged: true}
          volumeMounts: [{name: modules, mountPath: /lib/modules, readOnly: true}]
      {{- end }}
      containers:
        - name: gateway
          {{- include "quoin.container" (list . .Values.gateway) | nindent 10 }}
            {{- /* Kubernetes 1.35 copies the usual label from the node. A gateway must start without the API server. */}}
            - {name: QUOIN_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['{{ .Values.storage.zoneLabel }}']"}}}
            {{- if $secure }}
            {{- include "quoin.joinVariables" "/run/quoin/gateway/identity.pem" | nindent 12 }}
            {{- end }}
          {{- include "quoin.shutdown" "30s" | nindent 10 }}
          args:
            - gateway
            - --name=$(NODE_NAME)
            - --machine=$(NODE_NAME)
            - --managers={{ include "quoin.managers" . }}
            # Its lock has to outlive the pod, but not the machine's boot.
            - --data-dir=/run/quoin/gateway
            - --listen=unix:///run/quoin/nbd.sock
            - --socket-mode=0600
            - --admin-listen={{ $any }}:7421
            {{- with include "quoin.localSockets" . }}
            - --local-sockets={{ . }}
            {{- end }}
            {{- if $keys }}
            - --keys-dir=/etc/quoin/keys
            {{- end }}
            {{- include "quoin.settings" .Values.gateway.settings | indent 12 }}
          ports: [{name: admin, containerPort: 7421}]
          {{- include "quoin.probes" "admin" | nindent 10 }}
          {{- include "quoin.flusher" (list . "gateway") | nindent 10 }}
          volumeMounts:
            - {name: run, mountPath: /run/quoin}
            {{- if $keys }}
            - {name: keys, mountPath: /etc/quoin/keys, readOnly: true}
            {{- end }}
            {{- if $secure }}
            - {name: join, mountPath: /join, readOnly: true}
            {{- end }}
        - name: node
          {{- include "quoin.container" (list . .Values.node) | nindent 10 }}
            {{- if $secure }}
            - {name: QUOIN_IDENTITY, value: /run/quoin/gateway/identity.pem}
            {{- end }}
          args:
            - csi
            - node
            - --endpoint=unix:///csi/csi.sock
            - --name=$(NODE_NAME)
            - --managers={{ include "quoin.managers" . }}
            - --gateway=unix:///run/quoin/nbd.sock
            - {{ include "quoin.text" (print "--kubelet-dir=" $kubelet) }}
            - --dead-timeout={{ .Values.attach.deadTimeout }}
            {{- with .Values.node.volumesMax }}
            - --volumes-per-node={{ . }}
            {{- end }}
            - --admin-listen={{ $any }}:7441
          # The operator finds this port by its name.
          ports: [{name: csi-node-admin, containerPort: 7441}]
          {{- include "quoin.probes" "csi-node-admin" | nindent 10 }}
          securityContext: {privileged: true}
          volumeMounts:
            - {name: csi, mountPath: /csi}
            - {name: dev, mountPath: /dev}
            - {name: run, mountPath: /run/quoin}
            - {name: kubelet, mountPath: {{ toJson $kubelet }}, mountPropagation: Bidirectional}
            {{- /* Kubelet creates the directory of a host path that is mounted, but not that of a local volume. */}}
            {{- range $role, $_ := $localDirs }}
            - {name: {{ $role }}, mountPath: /local/{{ $role }}, readOnly: true}
            {{- end }}
        {{- include "quoin.sidecar" (list . "csi-node-driver-registrar") | nindent 8 }}
            - {{ include "quoin.text" (print "--kubelet-registration-path=" $plugin "/csi.sock") }}
            - --timeout=30s
          volumeMounts:
            - {name: csi, mountPath: /csi}
            - {name: registration, mountPath: /registration}
      volumes:
        - {name: dev, hostPath: {path: /dev, type: Directory}}
        - {name: run, hostPath: {path: /run/quoin, type: DirectoryOrCreate}}
        - {name: kubelet, hostPath: {path: {{ toJson $kubelet }}, type: Directory}}
        - {name: csi, hostPath: {path: {{ toJson $plugin }}, type: DirectoryOrCreate}}
        # This one has to exist, so that a wrong kubeletDir shows in the pod's events.
        - {name: registration, hostPath: {path: {{ print $kubelet "/plugins_registry" | toJson }}, type: Directory}}
        {{- if $keys }}
        # Optional, so that volumes without encryption work even if the Secret is lost.
        - {name: keys, secret: {secretName: {{ toJson $keys }}, defaultMode: 256, optional: true}}
        {{- end }}
        {{- if $secure }}
        {{- include "quoin.joinVolume" . | nindent 8 }}
        {{- end }}
        {{- if .Values.node.loadModule }}
        - {name: modules, hostPath: {path: /lib/modules}}
        {{- end }}
        {{- range $role, $dir := $localDirs }}
        - {name: {{ $role }}, hostPath: {path: {{ toJson $dir }}, type: DirectoryOrCreate}}
        {{- end }}
