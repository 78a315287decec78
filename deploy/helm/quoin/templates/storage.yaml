{{- $any := include "quoin.anyAddress" . -}}
{{- $secure := include "quoin.secure" . -}}
{{- $sockets := include "quoin.localSockets" . -}}
{{- include "quoin.checkPools" . -}}
{{- if and .Values.dataNetwork (not .Values.hostNetwork) (not .Values.podAnnotations) -}}
  {{- fail "the pods would have no address in dataNetwork: set hostNetwork, or podAnnotations for Multus" -}}
{{- else if regexMatch `^(127\.|169\.254\.|fe[89ab].:)` (.Values.dataNetwork | default "") -}}
  {{- fail "dataNetwork is link-local or the loopback's: give the link a private network, such as 10.0.1.0/24" -}}
{{- end -}}
{{- $default := dict "replicas" (include "quoin.layout" . | fromJson).storageNodes "port" 7410 -}}
{{- $sets := set (include "quoin.pools" . | fromJson) "storage" (merge $default .Values.storage) -}}
{{- $names := dict -}}
{{- range $sets -}}
  {{- $names = merge $names (.names | default dict) -}}
{{- end -}}
# Not part of the pods' template, so that a change restarts nothing while a storage node is lost.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quoin.metadata" (list . "storage-names") | nindent 2 }}
data: {{ toJson $names }}
{{- range $component, $set := $sets }}
{{- $port := int $set.port }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "quoin.metadata" (list $ $component) | nindent 2 }}
spec:
  replicas: {{ $set.replicas }}
  {{- include "quoin.statefulSet" (list $set $component) | nindent 2 }}
  template:
    metadata:
      labels: {{ include "quoin.selector" $component }}
      annotations:
        kubectl.kubernetes.io/default-container: storage
        {{- include "quoin.podAnnotations" $ }}
    spec:
      serviceAccountName: quoin-storage
      {{- include "quoin.pod" (list $ $set) | nindent 6 }}
      {{- include "quoin.tolerations" (list $ $set) | nindent 6 }}
      {{- include "quoin.network" $ | nindent 6 }}
      {{- include "quoin.restricted" $ | nindent 6 }}
      {{- include "quoin.affinity" (list $) | default "affinity:" | nindent 6 }}
        podAntiAffinity:
          {{- if $set.pool }}
          # With two pods of one budget on a machine, a drain would never end.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ include "quoin.selector" $component }}
          {{- end }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{ include "quoin.selector" $component }}
            - weight: 1
              podAffinityTerm:
                topologyKey: {{ quote $set.zoneLabel }}
                labelSelector:
                  matchLabels: {{ include "quoin.selector" $component }}
      initContainers:
        - name: zone
          {{- include "quoin.container" (list $ $set) | nindent 10 }}
          args:
            - csi
            - zone
            - --node=$(NODE_NAME)
            - {{ include "quoin.text" (print "--label=" $set.zoneLabel) }}
            - --output=/config/zone.toml
          {{- include "quoin.confined" $ | nindent 10 }}
          volumeMounts: [{name: config, mountPath: /config}]
        - name: name
          {{- include "quoin.container" (list $ $set) | nindent 10 }}
          command:
            - sh
            - -ec
            - |
              name=$POD_NAME
              if [ -e /names/$POD_NAME ]; then name=$(cat /names/$POD_NAME); fi
              echo $name >/config/name
              echo "name = '$name'" | cat - /config/zone.toml >/config/storage-node.toml
          {{- include "quoin.confined" $ | nindent 10 }}
          volumeMounts: [{name: config, mountPath: /config}, {name: names, mountPath: /names}]
        {{- if $sockets }}
        # Kubelet creates host paths for root alone. If SELinux forbids this, the storage node warns and uses TCP.
        - name: sockets
          {{- include "quoin.container" (list $ $set) | nindent 10 }}
          command: [sh, -c, "mkdir -p -m 0770 {{ $sockets }} || true"]
          {{- include "quoin.confined" $ | nindent 10 }}
            runAsNonRoot: false
            runAsUser: 0
          volumeMounts: [{name: sockets, mountPath: {{ dir $sockets }}}]
        {{- end }}
      containers:
        - name: storage
          {{- include "quoin.container" (list $ $set) | nindent 10 }}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: QUOIN_MANAGER, value: {{ include "quoin.managers" $ | quote }}}
            {{- if $secure }}
            {{- include "quoin.joinVariables" "/data/$(POD_NAME)/identity.pem" | nindent 12 }}
            {{- end }}
          {{- include "quoin.shutdown" "30s" | nindent 10 }}
          args:
            - storage-node
            - --config=/config/storage-node.toml
            - --machine=$(NODE_NAME)
            - --managers={{ include "quoin.managers" $ }}
            # Two pods on one machine get the same directory.
            - --data-dir=/data/$(POD_NAME)
            {{- with $set.pool }}
            - --pool={{ . }}
            {{- end }}
            {{- with $.Values.dataNetwork }}
            - --listen={{ ternary "[::]" "0.0.0.0" (contains ":" .) }}:{{ $port }}
            - --advertise-network={{ . }}
            {{- else }}
            - --listen={{ $any }}:{{ $port }}
            # The managers pass a new address on at once, while DNS may serve the old one for 30 s.
            - --advertise={{ ternary "[$(POD_IP)]" "$(POD_IP)" $.Values.ipv6 }}:{{ $port }}
            {{- end }}
            {{- with $sockets }}
            - --local-sockets={{ . }}
            {{- end }}
            - --admin-listen={{ $any }}:{{ add1 $port }}
            {{- include "quoin.settings" $set.settings | indent 12 }}
          ports:
            - {name: storage, containerPort: {{ $port }}}
            - {name: admin, containerPort: {{ add1 $port }}}
          # The pod is not ready until its copies are in sync, however long that takes. Updates and drains wait for it.
          startupProbe:
            exec:
              command: [sh, -c, 'read name </config/name && exec quoin node show $name --in-sync']
            periodSeconds: 3
            timeoutSeconds: 20
            failureThreshold: 100000000
          {{- include "quoin.probes" "admin" | nindent 10 }}
          {{- include "quoin.flusher" (list $ "storage") | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /config, readOnly: true}
            {{- if $secure }}
            - {name: join, mountPath: /join, readOnly: true}
            {{- end }}
            {{- with $sockets }}
            - {name: sockets, mountPath: {{ dir . }}}
            {{- end }}
      volumes:
        - {name: config, emptyDir: {}}
        - {name: names, configMap: {name: quoin-storage-names}}
        {{- with $sockets }}
        - {name: sockets, hostPath: {path: {{ dir . }}, type: DirectoryOrCreate}}
        {{- end }}
        {{- if $secure }}
        {{- include "quoin.joinVolume" $ | nindent 8 }}
        {{- end }}
{{- end }}
