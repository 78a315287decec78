{{- $any := include "quoin.anyAddress" . -}}
{{- $secure := include "quoin.secure" . -}}
{{- $replicas := (include "quoin.layout" . | fromJson).managers -}}
{{- $caFiles := list -}}
{{- range include "quoin.caSecrets" . | splitList "," -}}
  {{- $caFiles = append $caFiles (printf "/ca/%s.pem" .) -}}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "quoin.metadata" (list . "manager") | nindent 2 }}
spec:
  replicas: {{ $replicas }}
  {{- include "quoin.statefulSet" (list .Values.manager "manager") | nindent 2 }}
  template:
    metadata:
      labels: {{ include "quoin.selector" "manager" }}
      {{- if $secure }}
      annotations:
        kubectl.kubernetes.io/default-container: manager
      {{- end }}
    spec:
      serviceAccountName: quoin-manager
      automountServiceAccountToken: {{ not (empty $secure) }}
      {{- include "quoin.pod" (list . .Values.manager) | nindent 6 }}
      {{- include "quoin.tolerations" (list . .Values.manager) | nindent 6 }}
      {{- include "quoin.network" . | nindent 6 }}
      {{- include "quoin.restricted" . | nindent 6 }}
      {{- include "quoin.affinity" (list .) | default "affinity:" | nindent 6 }}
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
      {{- if $secure }}
      initContainers:
        - name: ca
          {{- include "quoin.container" (list . .Values.manager) | nindent 10 }}
            - {name: POD_INDEX, valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}}
          args:
            - csi
            - ca
            - --namespace={{ .Release.Namespace }}
            - --secrets={{ include "quoin.caSecrets" . }}
            {{- with include "quoin.generatedSecrets" . }}
            - --generate={{ . }}
            {{- end }}
            - --id=$(POD_INDEX)
            - --replicas={{ $replicas }}
            - --dir=/ca
          {{- include "quoin.confined" . | nindent 10 }}
          volumeMounts: [{name: ca, mountPath: /ca}]
      {{- end }}
      containers:
        - name: manager
          {{- include "quoin.container" (list . .Values.manager) | nindent 10 }}
            - {name: POD_INDEX, valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}}
            - {name: QUOIN_MACHINE, value: "$(NODE_NAME)"}
            # For commands in `kubectl exec`. The first address needs no DNS.
            - name: QUOIN_MANAGER
              value: "{{ ternary "[::1]" "127.0.0.1" .Values.ipv6 }}:7400,{{ include "quoin.managers" . }}"
            {{- if $secure }}
            - {name: QUOIN_CA, value: {{ join "," $caFiles | quote }}}
            - {name: QUOIN_JOIN_NAMESPACE, value: {{ quote .Release.Namespace }}}
            # This makes those commands an admin's.
            - {name: QUOIN_IDENTITY, value: {{ join "," $caFiles | quote }}}
            {{- end }}
          args:
            - cluster-manager
            - --id=$(POD_INDEX)
            - --peers={{ include "quoin.peers" . }}
            - --data-dir=/data/$(POD_NAME)
            - --listen={{ $any }}:7400
            - --admin-listen={{ $any }}:7401
            {{- with .Values.clusterName }}
            - --cluster-name={{ . }}
            {{- end }}
            {{- include "quoin.settings" .Values.manager.settings | indent 12 }}
          ports:
            - {name: manager, containerPort: 7400}
            - {name: admin, containerPort: 7401}
          # A manager is ready when it has a vote and knows a leader.
          {{- include "quoin.probes" "admin" | nindent 10 }}
          {{- include "quoin.flusher" (list . "manager") | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            {{- if $secure }}
            - {name: ca, mountPath: /ca, readOnly: true}
            {{- end }}
      {{- if $secure }}
      volumes: [{name: ca, emptyDir: {medium: Memory}}]
      {{- end }}
