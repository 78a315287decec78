{{- include "quoin.checkRepositories" . -}}
{{- $groups := include "quoin.movers" . | fromJson -}}
{{- $any := include "quoin.anyAddress" . -}}
{{- $secure := include "quoin.secure" . -}}
{{- $backup := .Values.backup -}}
{{- $taken := list -}}
{{- if $groups -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "quoin.metadata" (list . "mover") | nindent 2 }}
  annotations: {{ $backup.serviceAccountAnnotations | default dict | toJson }}
{{- end }}
{{- range $component, $group := $groups }}
{{- $secrets := list }}
{{- $directories := list }}
{{- $hasClaim := false }}
{{- range $name, $repository := $group.repositories }}
  {{- $secrets = append $secrets .secret | uniq }}
  {{- if not .url }}
    {{- $source := ternary (pick . "nfs") (dict "persistentVolumeClaim" (dict "claimName" .claim)) (empty .claim) }}
    {{- range $taken }}
      {{- if deepEqual .source $source }}
        {{- fail (printf "backup.repositories.%s and %s have the same directory: give each its own" .name $name) }}
      {{- end }}
    {{- end }}
    {{- $directories = list (dict "name" $name "source" (deepCopy $source)) }}
    {{- $taken = append $taken (dict "name" $name "source" $source) }}
    {{- $hasClaim = .claim }}
  {{- end }}
{{- end }}
{{- $config := include "quoin.moverConfig" $group.repositories | trim }}
{{- $port := int $group.port }}
{{- with $ }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quoin.metadata" (list . $component) | nindent 2 }}
data:
  mover.toml: |
    {{- $config | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "quoin.metadata" (list . $component) | nindent 2 }}
spec:
  replicas: {{ dig "movers" 2 $backup }}
  strategy:
    {{- if .Values.hostNetwork }}
    # A machine has ports for only one of these movers.
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
    {{- else if $hasClaim }}
    # A new mover may get a claim only when the old one has let go of it.
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
    {{- else }}
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
    {{- end }}
  selector:
    matchLabels: {{ include "quoin.selector" $component }}
  template:
    metadata:
      labels: {{ include "quoin.selector" $component }}
      annotations:
        # A mover reads its Secrets again by itself, but not its file, and a role is only given to new pods.
        checksum/config: {{ list $config $backup.serviceAccountAnnotations | toJson | sha256sum | quote }}
        {{- include "quoin.podAnnotations" . }}
    spec:
      serviceAccountName: quoin-mover
      automountServiceAccountToken: false
      {{- include "quoin.pod" (list . $backup) | nindent 6 }}
      {{- include "quoin.affinity" (list .) | nindent 6 }}
      {{- include "quoin.tolerations" (list . $backup) | nindent 6 }}
      {{- /* The NetworkPolicy would not admit the other roles from the machines' network to a mover outside of it. */}}
      {{- include "quoin.network" . | nindent 6 }}
      {{- include "quoin.restricted" . | nindent 6 }}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels: {{ include "quoin.selector" $component }}
      containers:
        - name: mover
          {{- include "quoin.container" (list . $backup) | nindent 10 }}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: QUOIN_MACHINE, value: "$(NODE_NAME)"}
            # For commands in `kubectl exec`.
            - {name: QUOIN_MANAGER, value: {{ include "quoin.managers" . | quote }}}
            {{- if $secure }}
            {{- include "quoin.joinVariables" "/identity/identity.pem" | nindent 12 }}
            {{- end }}
          args:
            - mover
            - --config=/config/mover.toml
            - --name=$(POD_NAME)
            - --managers={{ include "quoin.managers" . }}
            - --listen={{ $any }}:{{ $port }}
            - --advertise={{ ternary "[$(POD_IP)]" "$(POD_IP)" .Values.ipv6 }}:{{ $port }}
            - --admin-listen={{ $any }}:{{ add1 $port }}
            {{- include "quoin.settings" $backup.settings | indent 12 }}
          ports:
            - {name: mover, containerPort: {{ $port }}}
            - {name: admin, containerPort: {{ add1 $port }}}
          # A mover is ready while the managers answer it, even if it cannot open a repository.
          {{- include "quoin.probes" "admin" | nindent 10 }}
          {{- include "quoin.flusher" (list . "mover") | nindent 10 }}
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
            {{- if $secure }}
            - {name: join, mountPath: /join, readOnly: true}
            - {name: identity, mountPath: /identity}
            {{- end }}
            {{- range $index, $secret := $secrets }}
            - {name: secret-{{ $index }}, mountPath: {{ print "/secrets/" $secret | toJson }}, readOnly: true}
            {{- end }}
            {{- range $index, $directory := $directories }}
            - {name: directory-{{ $index }}, mountPath: {{ print "/repositories/" .name | toJson }}}
            {{- end }}
      volumes:
        - {name: config, configMap: {name: quoin-{{ $component }}}}
        {{- if $secure }}
        - {name: identity, emptyDir: {medium: Memory}}
        {{- include "quoin.joinVolume" . | nindent 8 }}
        {{- end }}
        # Optional, so that a missing Secret stops only its own repository, and `quoin status` can say so.
        {{- range $index, $secret := $secrets }}
        - {name: secret-{{ $index }}, secret: {secretName: {{ toJson $secret }}, defaultMode: 288, optional: true}}
        {{- end }}
        {{- range $index, $directory := $directories }}
        - {{ set .source "name" (print "directory-" $index) | toJson }}
        {{- end }}
{{- end }}
{{- end }}
