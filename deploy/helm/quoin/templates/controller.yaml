{{- $any := include "quoin.anyAddress" . -}}
{{- $secure := include "quoin.secure" . -}}
{{- $localClasses := list -}}
{{- range $role, $dir := include "quoin.localClasses" . | fromJson -}}
  {{- $localClasses = append $localClasses (printf "quoin-local-%s=%s" $role $dir) -}}
{{- end -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "quoin.metadata" (list . "controller") | nindent 2 }}
spec:
  replicas: {{ .Values.controller.replicas }}
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels: {{ include "quoin.selector" "controller" }}
  template:
    metadata:
      labels: {{ include "quoin.selector" "controller" }}
      annotations:
        kubectl.kubernetes.io/default-container: controller
        {{- if .Values.snapshots.metadataSecret }}
        {{- include "quoin.podAnnotations" . }}
        {{- end }}
    spec:
      serviceAccountName: quoin-controller
      {{- include "quoin.pod" (list . .Values.controller) | nindent 6 }}
      {{- include "quoin.affinity" (list .) | nindent 6 }}
      {{- include "quoin.tolerations" (list . .Values.controller) | nindent 6 }}
      {{- include "quoin.restricted" . | nindent 6 }}
      # A failover needs a controller that survives. Unlike anti-affinity, this also fits a single machine.
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels: {{ include "quoin.selector" "controller" }}
      containers:
        - name: controller
          {{- include "quoin.container" (list . .Values.controller) | nindent 10 }}
            {{- if $secure }}
            {{- include "quoin.joinVariables" "/identity/identity.pem" | nindent 12 }}
            {{- end }}
          args:
            - csi
            - controller
            - --endpoint=unix:///csi/csi.sock
            - --managers={{ include "quoin.managers" . }}
            {{- with .Values.node.volumesMax }}
            - --volumes-per-node={{ . }}
            {{- end }}
            - --admin-listen={{ $any }}:7431
          ports: [{name: admin, containerPort: 7431}]
          {{- include "quoin.probes" "admin" | nindent 10 }}
          {{- include "quoin.confined" . | nindent 10 }}
          volumeMounts:
            - {name: csi, mountPath: /csi}
            {{- if $secure }}
            - {name: join, mountPath: /join, readOnly: true}
            - {name: identity, mountPath: /identity}
            {{- end }}
        - name: operator
          {{- include "quoin.container" (list . .Values.controller) | nindent 10 }}
            {{- if $secure }}
            - {name: QUOIN_IDENTITY, value: /identity/identity.pem}
            {{- end }}
            {{- if .Values.snapshots.deleteLeftovers }}
            - {name: QUOIN_DELETE_LEFTOVERS, value: "true"}
            {{- end }}
          args:
            - csi
            - operator
            - --managers={{ include "quoin.managers" . }}
            - --namespace={{ .Release.Namespace }}
            - --node=$(NODE_NAME)
            - --failover={{ .Values.failover.enabled }}
            - --failover-after={{ .Values.failover.after }}
            {{- with $localClasses }}
            - {{ include "quoin.text" (print "--local-classes=" (join "," .)) }}
            {{- end }}
            {{- with .Values.policies }}
            - {{ include "quoin.text" (print "--policies=" (toJson .)) }}
            {{- end }}
            - --admin-listen={{ $any }}:7451
          ports: [{name: operator-admin, containerPort: 7451}]
          {{- include "quoin.probes" "operator-admin" | nindent 10 }}
          {{- include "quoin.confined" . | nindent 10 }}
          {{- if $secure }}
          volumeMounts: [{name: identity, mountPath: /identity, readOnly: true}]
          {{- end }}
        {{- include "quoin.sidecar" (list . "csi-attacher") | nindent 8 }}
            - --timeout=30s
            - --default-fstype=ext4
            # With the defaults, an election, a few retries or 30 volumes each take longer than a whole failover may.
            - --leader-election
            - --leader-election-lease-duration=5s
            - --leader-election-renew-deadline=3s
            - --leader-election-retry-period=1s
            - --retry-interval-start=100ms
            - --retry-interval-max=1s
            - --kube-api-qps=200
            - --kube-api-burst=400
            - --worker-threads=50
          volumeMounts: [{name: csi, mountPath: /csi}]
        {{- include "quoin.sidecar" (list . "csi-provisioner") | nindent 8 }}
            - --timeout=60s
            - --leader-election
            - --default-fstype=ext4
            - --extra-create-metadata
            - --enable-capacity
            - --capacity-ownerref-level=2
            # After an install, the first pods wait until the capacity is known.
            - --capacity-poll-interval=15s
            {{- /* Returning claims wait for their repository, and should all be bound within a minute of its answer. */}}
            - --retry-interval-max={{ ternary "30s" "15s" (empty (.Values.returning).repository) }}
            - --kube-api-qps=200
            - --kube-api-burst=400
          volumeMounts: [{name: csi, mountPath: /csi}]
        {{- include "quoin.sidecar" (list . "csi-resizer") | nindent 8 }}
            - --timeout=60s
            - --leader-election
            # Volumes grow while they are in use, so the resizer need not watch all pods.
            - --handle-volume-inuse-error=false
            - --retry-interval-max=30s
            - --kube-api-qps=200
            - --kube-api-burst=400
          volumeMounts: [{name: csi, mountPath: /csi}]
        {{- if include "quoin.snapshots" . }}
        {{- include "quoin.sidecar" (list . "csi-snapshotter") | nindent 8 }}
            - --timeout=60s
            - --leader-election
            # This is also how often it asks whether a long backup is complete.
            - --retry-interval-max=30s
            - --feature-gates=CSIVolumeGroupSnapshot={{ include "quoin.groupSnapshots" . | default "false" }}
          volumeMounts: [{name: csi, mountPath: /csi}]
        {{- end }}
        {{- if .Values.snapshots.metadataSecret }}
        {{- include "quoin.sidecar" (list . "csi-snapshot-metadata") | nindent 8 }}
            - --port=7460
            - --http-endpoint=:7461
            - --tls-cert=/tls/tls.crt
            - --tls-key=/tls/tls.key
          volumeMounts: [{name: csi, mountPath: /csi}, {name: metadata-tls, mountPath: /tls, readOnly: true}]
        {{- end }}
      volumes:
        - {name: csi, emptyDir: {}}
        {{- if $secure }}
        - {name: identity, emptyDir: {medium: Memory}}
        {{- include "quoin.joinVolume" . | nindent 8 }}
        {{- end }}
        {{- with .Values.snapshots.metadataSecret }}
        - {name: metadata-tls, secret: {secretName: {{ quote . }}}}
        {{- end }}
