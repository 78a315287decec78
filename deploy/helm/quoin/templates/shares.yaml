{{- range $name, $share := include "quoin.shares" . | fromJson }}
{{- $object := print "quoin-share-" $name }}
{{- $metadata := include "quoin.metadata" (list $ (print "share-" $name)) }}
{{- $selector := include "quoin.shareSelector" $name }}
{{- $config := include "quoin.ganesha" (list $name $share) }}
{{- $class := $share.class | default "quoin-retain" }}
{{- if and (not $share.class) (not $.Values.storageClass.create) }}
  {{- fail (printf "set shares.%s.class, because storageClass.create is off" $name) }}
{{- end }}
{{- $pool := get (include "quoin.pools" $ | fromJson) (trimPrefix "quoin-" $class) }}
{{- $isOfPool := and $pool (hasPrefix "quoin-" $class) (dig "storageClass" "create" $.Values.storageClass.create $pool) }}
{{- $isReturning := and (eq $class "quoin-returning") ($.Values.returning).repository }}
{{- if and (or $isOfPool $isReturning (and $.Values.storageClass.create (has $class (list "quoin" "quoin-retain")))) (ne $.Values.storageClass.fsType "ext4") }}
  {{- fail (printf "set shares.%s.class to a class with ext4, because %s has %s" $name $class $.Values.storageClass.fsType) }}
{{- end }}
{{- /* The claim may have grown by itself, and Kubernetes would refuse to shrink it. */}}
{{- $claim := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $object }}
{{- $size := dig "spec" "resources" "requests" "storage" "0" $claim }}
{{- if gt (include "quoin.bytes" $share.size | int64) (include "quoin.bytes" $size | int64) }}
  {{- $size = $share.size }}
{{- end }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- $metadata | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep, argocd.argoproj.io/sync-options: "Prune=false,Delete=false"}
spec:
  accessModes: [ReadWriteOncePod]
  storageClassName: {{ quote $class }}
  resources:
    requests: {storage: {{ quote $size }}}
---
# Clients resolve its name only when they mount, so it keeps its address when Quoin is installed again.
apiVersion: v1
kind: Service
metadata:
  {{- $metadata | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep, argocd.argoproj.io/sync-options: "Prune=false,Delete=false"}
spec:
  selector: {{ $selector }}
  # Clients must reach the server early in its grace period, however slow kubelet is. There is no other one to prefer.
  publishNotReadyAddresses: true
  ports: [{name: nfs, port: 2049}]
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- $metadata | nindent 2 }}
data:
  ganesha.conf: |
    {{- $config | nindent 4 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- $metadata | nindent 2 }}
spec:
  serviceName: {{ $object }}
  replicas: 1
  # Otherwise, corrected values would not replace a pod that cannot start.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ $selector }}
  template:
    metadata:
      labels: {{ $selector }}
      annotations: {checksum/config: {{ sha256sum $config | quote }}}
    spec:
      serviceAccountName: quoin-share
      automountServiceAccountToken: false
      {{- $priority := dig "priorityClassName" "system-cluster-critical" $share }}
      {{- include "quoin.pod" (list $ (dict "priorityClassName" $priority "nodeSelector" $share.nodeSelector)) | nindent 6 }}
      {{- include "quoin.affinity" (list $) | nindent 6 }}
      {{- include "quoin.tolerations" (list $ $share) | nindent 6 }}
      securityContext:
        runAsUser: 0
        runAsGroup: 0
        # The default profile of containerd 1.6 denies name_to_handle_at, without which Ganesha exports nothing.
        seccompProfile: {type: Unconfined}
      containers:
        - name: nfs
          image: {{ include "quoin.shareImage" $ | quote }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{ $share.resources | default (dict "requests" (dict "cpu" "100m" "memory" "256Mi")) | toJson }}
          env:
            {{- /* Only the image with tag 1 reads this, which shareImage may still name. */}}
            - {name: NODE_ADDRESS, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
          # No probe may kill a server that only waits for its disk.
          readinessProbe:
            tcpSocket: {port: 2049}
            timeoutSeconds: 10
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            # It acts as each client's user, and opens files by their handles.
            capabilities:
              drop: [ALL]
              add: [CHOWN, DAC_OVERRIDE, DAC_READ_SEARCH, FOWNER, FSETID, SETGID, SETUID]
          volumeMounts:
            - {name: share, mountPath: /share}
            - {name: config, mountPath: /config, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: share, persistentVolumeClaim: {claimName: {{ $object }}}}
        - {name: config, configMap: {name: {{ $object }}}}
        - {name: tmp, emptyDir: {medium: Memory}}
{{- if $.Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- $metadata | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{ $selector }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 2049}]
      from:
        {{- range $share.clients }}
        - ipBlock: {cidr: "{{ . }}{{ if not (contains "/" .) }}/{{ ternary 128 32 (contains ":" .) }}{{ end }}"}
        {{- end }}
{{- end }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  {{- include "quoin.clusterMetadata" (list $ (print "quoin-" $name)) | nindent 2 }}
provisioner: nfs.csi.k8s.io
reclaimPolicy: Delete
allowVolumeExpansion: true
parameters:
  server: {{ $object }}.{{ $.Release.Namespace }}.svc
  share: /
  # Not nested: with a claim, version 4.10 of the driver deletes the topmost directory of its path.
  subDir: ${pvc.metadata.namespace}_${pvc.metadata.name}_${pv.metadata.name}
# With `soft`, a failover could lose writes. The timeouts give up a silent connection after 15 s.
mountOptions: [hard, nfsvers=4.1, timeo=50, retrans=2]
{{- end }}
