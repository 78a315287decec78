{{- $any := include "quoin.anyAddress" . -}}
{{- $secure := include "quoin.secure" . -}}
# Not part of the pods' template, so that a change restarts nothing while a storage node is lost.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quoin.metadata" (list . "storage-names") | nindent 2 }}
data: {{ .Values.storage.names | default dict | toJson }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "quoin.metadata" (list . "storage") | nindent 2 }}
spec:
  replicas: {{ (include "quoin.layout" . | fromJson).storageNodes }}
  {{- include "quoin.statefulSet" (list . "storage") | nindent 2 }}
  template:
    metadata:
      labels: {{ include "quoin.selector" "storage" }}
      annotations:
        kubectl.kubernetes.io/default-container: storage
    spec:
      serviceAccountName: quoin-storage
      {{- include "quoin.pod" (list . .Values.storage) | nindent 6 }}
      {{- include "quoin.tolerations" (list . .Values.storage) | nindent 6 }}
      {{- include "quoin.network" . | nindent 6 }}
      {{- include "quoin.restricted" . | nindent 6 }}
      {{- include "quoin.affinity" (list .) | default "affinity:" | nindent 6 }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{ include "quoin.selector" "storage" }}
            - weight: 1
              podAffinityTerm:
                topologyKey: {{ quote .Values.storage.zoneLabel }}
                labelSelector:
                  matchLabels: {{ include "quoin.selector" "storage" }}
      initContainers:
        - name: zone
          {{- include "quoin.container" (list . .Values.storage) | nindent 10 }}
          args:
            - csi
            - zone
            - --node=$(NODE_NAME)
            - {{ include "quoin.text" (print "--label=" .Values.storage.zoneLabel) }}
            - --output=/config/zone.toml
          {{- include "quoin.confined" . | nindent 10 }}
          volumeMounts: [{name: config, mountPath: /config}]
        - name: name
          {{- include "quoin.container" (list . .Values.storage) | nindent 10 }}
          command:
            - sh
            - -ec
            - |
              name=$POD_NAME
              if [ -e /names/$POD_NAME ]; then name=$(cat /names/$POD_NAME); fi
              echo $name >/config/name
              echo "name = '$name'" | cat - /config/zone.toml >/config/storage-node.toml
          {{- include "quoin.confined" . | nindent 10 }}
          volumeMounts: [{name: config, mountPath: /config}, {name: names, mountPath: /names}]
      containers:
        - name: storage
          {{- include "quoin.container" (list . .Values.storage) | nindent 10 }}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: QUOIN_MANAGER, value: {{ include "quoin.managers" . | quote }}}
            {{- if $secure }}
            {{- include "quoin.joinVariables" "/data/$(POD_NAME)/identity.pem" | nindent 12 }}
            {{- end }}
          {{- include "quoin.shutdown" "30s" | nindent 10 }}
          args:
            - storage-node
            - --config=/config/storage-node.toml
            - --machine=$(NODE_NAME)
            - --managers={{ include "quoin.managers" . }}
            # Two pods on one machine get the same directory.
            - --data-dir=/data/$(POD_NAME)
            - --listen={{ $any }}:7410
            # The managers pass a new address on at once, while DNS may serve the old one for 30 s.
            - --advertise={{ ternary "[$(POD_IP)]" "$(POD_IP)" .Values.ipv6 }}:7410
            - --admin-listen={{ $any }}:7411
            {{- include "quoin.settings" .Values.storage.settings | indent 12 }}
          ports:
            - {name: storage, containerPort: 7410}
            - {name: admin, containerPort: 7411}
          # The pod is not ready until its copies are in sync, however long that takes. Updates and drains wait for it.
          startupProbe:
            exec:
              command: [sh, -c, 'read name </config/name && exec quoin node show $name --in-sync']
            periodSeconds: 3
            timeoutSeconds: 20
            failureThreshold: 100000000
          {{- include "quoin.probes" "admin" | nindent 10 }}
          {{- include "quoin.flusher" (list . "storage") | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /config, readOnly: true}
            {{- if $secure }}
            - {name: join, mountPath: /join, readOnly: true}
            {{- end }}
      volumes:
        - {name: config, emptyDir: {}}
        - {name: names, configMap: {name: quoin-storage-names}}
        {{- if $secure }}
        {{- include "quoin.joinVolume" . | nindent 8 }}
        {{- end }}
