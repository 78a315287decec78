{{- $any := include "quoin.anyAddress" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "quoin.metadata" (list . "manager") | nindent 2 }}
spec:
  replicas: {{ (include "quoin.layout" . | fromJson).managers }}
  {{- include "quoin.statefulSet" (list . "manager") | nindent 2 }}
  template:
    metadata:
      labels: {{ include "quoin.selector" "manager" }}
    spec:
      serviceAccountName: quoin-manager
      automountServiceAccountToken: false
      {{- include "quoin.pod" (list . .Values.manager) | nindent 6 }}
      {{- include "quoin.tolerations" (list . .Values.manager) | nindent 6 }}
      {{- include "quoin.network" . | nindent 6 }}
      {{- include "quoin.restricted" . | nindent 6 }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ include "quoin.selector" "manager" }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ quote .Values.storage.zoneLabel }}
                labelSelector:
                  matchLabels: {{ include "quoin.selector" "manager" }}
      containers:
        - name: manager
          {{- include "quoin.container" (list . .Values.manager) | nindent 10 }}
            - {name: POD_INDEX, valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}}
            # For commands in `kubectl exec`. The first address needs no DNS.
            - name: QUOIN_MANAGER
              value: "{{ ternary "[::1]" "127.0.0.1" .Values.ipv6 }}:7400,{{ include "quoin.managers" . }}"
          args:
            - cluster-manager
            - --id=$(POD_INDEX)
            - --peers={{ include "quoin.peers" . }}
            - --data-dir=/data/$(POD_NAME)
            - --listen={{ $any }}:7400
            - --admin-listen={{ $any }}:7401
            {{- include "quoin.settings" .Values.manager.settings | indent 12 }}
          ports:
            - {name: manager, containerPort: 7400}
            - {name: admin, containerPort: 7401}
          # A manager is ready when it has a vote and knows a leader.
          {{- include "quoin.probes" "admin" | nindent 10 }}
          {{- include "quoin.confined" . | nindent 10 }}
          volumeMounts: [{name: data, mountPath: /data}]
