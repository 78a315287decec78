{{/* What every pod has. Takes the root and the component's values. */}}
{{- define "quoin.pod" -}}
{{- $ := first . -}}
{{- $selected := get ((last .).nodeSelector | default dict) "kubernetes.io/arch" -}}
{{- $architectures := $.Values.image.architectures -}}
{{- if and $selected $architectures (not (has $selected $architectures)) -}}
  {{- fail (printf "a nodeSelector asks for %s, but image.architectures has only %s" $selected (join ", " $architectures)) -}}
{{- end -}}
priorityClassName: {{ quote (last .).priorityClassName }}
nodeSelector: {{ merge (dict "kubernetes.io/os" "linux") ((last .).nodeSelector | default dict) | toJson }}
{{- /* Variables for Services would begin with QUOIN_, like settings. */}}
enableServiceLinks: false
{{- /* A DNS server on a dead machine gets queries for most of a minute, and the default timeout is 5 s. */}}
dnsConfig:
  options: [{name: timeout, value: "1"}, {name: attempts, value: "5"}]
{{- with $.Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end -}}

{{/* Keeps a pod on nodes that can run the images. Takes the root, and any other requirements. May be empty. */}}
{{- define "quoin.affinity" -}}
{{- $all := rest . -}}
{{- with (first .).Values.image.architectures -}}
  {{- $all = append $all (dict "key" "kubernetes.io/arch" "operator" "In" "values" .) -}}
{{- end -}}
{{- with $all -}}
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms:
        - matchExpressions: {{ toJson . }}
{{- end -}}
{{- end -}}

{{- define "quoin.network" -}}
hostNetwork: {{ .Values.hostNetwork }}
dnsPolicy: {{ ternary "ClusterFirstWithHostNet" "ClusterFirst" .Values.hostNetwork }}
{{- end -}}

{{/* Follows the annotations of a pod that talks to storage nodes, and so may need a second network. */}}
{{- define "quoin.podAnnotations" -}}
{{- with omit (.Values.podAnnotations | default dict) "kubectl.kubernetes.io/default-container" "checksum/config" -}}
{{ toYaml . | nindent 8 }}
{{- end -}}
{{- end -}}

{{/*
The directory with the sockets of a machine's storage nodes, if they have any. An address in the data network can vanish
with its link, and a gateway must still reach the copies on its own machine. OpenShift gives storage nodes no host path.
*/}}
{{- define "quoin.localSockets" -}}
{{- if and .Values.dataNetwork (not .Values.openshift.enabled) -}}
/run/quoin/storage/sockets
{{- end -}}
{{- end -}}

{{/* With quoin.confined on its containers, the pod passes the security level `restricted`. */}}
{{- define "quoin.restricted" -}}
securityContext:
  runAsNonRoot: true
  seccompProfile: {type: RuntimeDefault}
  fsGroupChangePolicy: OnRootMismatch
  {{- if not .Values.openshift.enabled }}
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  {{- end }}
{{- end -}}

{{- define "quoin.confined" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end -}}

{{/*
The same for a role that write-back depends on. Takes the root and the role. A user other than root gets the capability
through the program's file. OpenShift allows it only with the SCC that the DaemonSets have.
*/}}
{{- define "quoin.flusher" -}}
{{- $values := (first .).Values -}}
{{- $context := include "quoin.confined" . | fromYaml -}}
{{- if and $values.ioFlusher (or (eq (last .) "gateway") (not $values.openshift.enabled)) -}}
  {{- $_ := set $context.securityContext.capabilities "add" (list "SYS_RESOURCE") -}}
{{- end -}}
{{- /* The storage nodes' sockets belong to another user. */ -}}
{{- if and (eq (last .) "gateway") (include "quoin.localSockets" (first .)) -}}
  {{- $capabilities := $context.securityContext.capabilities -}}
  {{- $_ := set $capabilities "add" (append ($capabilities.add | default list) "DAC_OVERRIDE") -}}
{{- end -}}
{{ toYaml $context }}
{{- end -}}

{{/* What the pods of both DaemonSets have. */}}
{{- define "quoin.daemon" -}}
{{ include "quoin.pod" (list . .Values.node) }}
{{- /* No taint may remove the pods that serve a machine's disks, and that clean up after a failover. */}}
tolerations: [{operator: Exists}]
{{ include "quoin.affinity" (list . (dict "key" "eks.amazonaws.com/compute-type" "operator" "NotIn" "values" (list "fargate"))) }}
securityContext:
  runAsUser: 0
  runAsGroup: 0
  {{- /* Where SELinux is on, the containers without privileges need this for the machine's directories. */}}
  seLinuxOptions: {type: spc_t, level: s0}
{{- end -}}

{{/* Takes the root and the component's values. */}}
{{- define "quoin.tolerations" -}}
{{- $role := last . -}}
{{- $keys := list -}}
{{- if eq (include "quoin.layout" (first .) | fromJson).useControlPlane "true" -}}
  {{- $keys = list "node-role.kubernetes.io/control-plane" "node-role.kubernetes.io/master" -}}
{{- end -}}
{{- $all := $role.tolerations | default list -}}
{{- /* A pod with a directory can run nowhere else. It stays, and is back as soon as its machine is. */ -}}
{{- if and $role.volume (not $role.volume.storageClass) -}}
  {{- $keys = concat $keys (list "node.kubernetes.io/out-of-service" "csi.quoin.io/failed") -}}
  {{- range list "node.kubernetes.io/not-ready" "node.kubernetes.io/unreachable" -}}
    {{- $all = append $all (dict "key" . "operator" "Exists" "effect" "NoExecute") -}}
  {{- end -}}
{{- end -}}
{{- range $keys -}}
  {{- $all = append $all (dict "key" . "operator" "Exists") -}}
{{- end -}}
tolerations:
  {{- toYaml $all | nindent 2 }}
{{- end -}}

{{/* A container with Quoin's image. Takes the root and the component's values. More variables may follow. */}}
{{- define "quoin.container" -}}
{{- $ := first . -}}
image: {{ include "quoin.image" $ | quote }}
imagePullPolicy: {{ $.Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
resources: {{ (last .).resources | default dict | toJson }}
env:
  - {name: RUST_LOG, value: {{ include "quoin.text" $.Values.log.filter }}}
  - {name: QUOIN_LOG_FORMAT, value: {{ $.Values.log.format }}}
  - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
  - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
{{- end -}}

{{/*
Follows a container's variables. Takes how long it keeps serving when its machine shuts down: gateways and storage
nodes must outlast the attach daemon. Only kubelet runs the hook, so the process can tell a replacement from that.
*/}}
{{- define "quoin.shutdown" }}
  - {name: QUOIN_SHUTDOWN_WAIT, value: {{ . }}}
lifecycle:
  preStop:
    exec:
      command: [sh, -c, kill -USR1 1]
{{- end -}}

{{/* Takes the root and the sidecar's name. More arguments may follow. */}}
{{- define "quoin.sidecar" -}}
{{- $sidecars := (first .).Values.sidecars -}}
{{- $older := and (include "quoin.olderKubernetes" (first .)) (get ($sidecars.olderTags | default dict) (last .)) -}}
- name: {{ last . }}
  image: {{ printf "%s/%s:%s" $sidecars.registry (last .) ($older | default (get $sidecars.tags (last .))) | quote }}
  terminationMessagePolicy: FallbackToLogsOnError
  resources: {{ $sidecars.resources | default dict | toJson }}
  {{- include "quoin.confined" . | nindent 2 }}
  env:
    {{- /* By default, it takes 45 s to notice that the API server has died with its machine. */}}
    - {name: HTTP2_READ_IDLE_TIMEOUT_SECONDS, value: "2"}
    - {name: HTTP2_PING_TIMEOUT_SECONDS, value: "2"}
    - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
    - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  args:
    - --csi-address=/csi/csi.sock
{{- end -}}

{{/* An argument or a variable's value in which neither YAML nor kubelet's $(NAME) changes anything. */}}
{{- define "quoin.text" -}}
{{ replace "$" "$$" . | toJson }}
{{- end -}}

{{/* A role's settings as arguments. */}}
{{- define "quoin.settings" -}}
{{- range $key, $value := . }}
{{- $text := ternary $value (toJson $value) (kindIs "string" $value) }}
- {{ include "quoin.text" (printf "--%s=%s" (replace "_" "-" $key) $text) }}
{{- end }}
{{- end -}}

{{/* Takes a port's name. It waits two minutes, because restarts make things worse on a machine that is only busy. */}}
{{- define "quoin.liveness" -}}
livenessProbe:
  httpGet: {path: /healthz, port: {{ . }}}
  periodSeconds: 10
  timeoutSeconds: 10
  failureThreshold: 12
{{- end -}}

{{- define "quoin.probes" -}}
{{ include "quoin.liveness" . }}
readinessProbe:
  httpGet: {path: /readyz, port: {{ . }}}
  periodSeconds: 3
  timeoutSeconds: 3
{{- end -}}

{{/* What all StatefulSets have. Takes the component's values and its name. */}}
{{- define "quoin.statefulSet" -}}
{{- $volume := (first .).volume -}}
serviceName: quoin-{{ last . }}
{{- /* Managers are numbered from 1, and none is ready before the others run. Updates still go one by one. */}}
ordinals: {start: 1}
podManagementPolicy: Parallel
{{- if (first .).canary }}
{{- /* A partition counts the pods that stay as they are, whatever the first one's number is. */}}
updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: {{ sub (int (first .).replicas) 1 }}}}
{{- else }}
updateStrategy: {type: RollingUpdate}
{{- end }}
minReadySeconds: 5
selector:
  matchLabels: {{ include "quoin.selector" (last .) }}
persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      name: data
      labels: {{ include "quoin.selector" (last .) }}
    spec:
      accessModes: [ReadWriteOnce]
      storageClassName: {{ $volume.storageClass | default (print "quoin-local-" (last .)) | quote }}
      resources:
        requests: {storage: {{ quote $volume.size }}}
{{- end -}}
