{{- include "quoin.checkRepositories" . -}}
{{- $secrets := list -}}
{{- $directories := list -}}
{{- $hasClaim := false -}}
{{- range $name, $repository := include "quoin.repositories" . | fromJson -}}
  {{- $secrets = append $secrets .secret | uniq -}}
  {{- if not .url -}}
    {{- $source := ternary (pick . "nfs") (dict "persistentVolumeClaim" (dict "claimName" .claim)) (empty .claim) -}}
    {{- range $directories -}}
      {{- if deepEqual .source $source -}}
        {{- fail (printf "backup.repositories.%s and %s have the same directory: give each its own" .name $name) -}}
      {{- end -}}
    {{- end -}}
    {{- $directories = append $directories (dict "name" $name "source" $source) -}}
    {{- $hasClaim = or $hasClaim .claim -}}
  {{- end -}}
{{- end -}}
{{- if $secrets -}}
{{- $any := include "quoin.anyAddress" . -}}
{{- $secure := include "quoin.secure" . -}}
{{- $backup := .Values.backup -}}
{{- $config := include "quoin.moverConfig" . | trim -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "quoin.metadata" (list . "mover") | nindent 2 }}
  annotations: {{ $backup.serviceAccountAnnotations | default dict | toJson }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quoin.metadata" (list . "mover") | nindent 2 }}
data:
  mover.toml: |
    {{- $config | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "quoin.metadata" (list . "mover") | nindent 2 }}
spec:
  replicas: {{ dig "movers" 2 $backup }}
  strategy:
    {{- if .Values.hostNetwork }}
    # A machine has ports for only one mover.
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
    {{- else if $hasClaim }}
    # A new mover may get a claim only when the old one has let go of it.
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
    {{- else }}
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
    {{- end }}
  selector:
    matchLabels: {{ include "quoin.selector" "mover" }}
  template:
    metadata:
      labels: {{ include "quoin.selector" "mover" }}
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
            matchLabels: {{ include "quoin.selector" "mover" }}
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
            - --listen={{ $any }}:7470
            - --advertise={{ ternary "[$(POD_IP)]" "$(POD_IP)" .Values.ipv6 }}:7470
            - --admin-listen={{ $any }}:7471
            {{- include "quoin.settings" $backup.settings | indent 12 }}
          ports:
            - {name: mover, containerPort: 7470}
            - {name: admin, containerPort: 7471}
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
        - {name: config, configMap: {name: quoin-mover}}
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
