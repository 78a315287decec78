{{- $namespace := quote .Release.Namespace }}
{{- $secure := include "quoin.secure" . }}
{{- /* The managers give a pod its role by the name of its account, so drills cannot share the gateways'. */}}
{{- $drill := ternary (list) (list "drill") (empty $secure) }}
{{- $share := ternary (list) (list "share") (include "quoin.shares" . | fromJson | empty) }}
{{- range concat (list "manager" "storage" "controller" "node" "attach") $drill $share }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "quoin.metadata" (list $ .) | nindent 2 }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  {{- include "quoin.clusterMetadata" (list . "quoin-controller") | nindent 2 }}
rules:
  # The sidecars. The operator needs some of these, too: it reads claims, their volumes and their classes, patches
  # claims to grow them, and creates events.
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [get, list, watch, create, patch, delete]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, list, watch, update, patch]}
  - {apiGroups: [""], resources: [persistentvolumeclaims/status], verbs: [patch]}
  - {apiGroups: [""], resources: [nodes], verbs: [get, list, watch]}
  - {apiGroups: [""], resources: [events], verbs: [list, watch, create, update, patch]}
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses, csinodes, volumeattributesclasses]
    verbs: [get, list, watch]
  - {apiGroups: [storage.k8s.io], resources: [volumeattachments], verbs: [get, list, watch, patch]}
  - {apiGroups: [storage.k8s.io], resources: [volumeattachments/status], verbs: [patch]}
  # The provisioner watches snapshots whenever the cluster has them. The operator lists their contents.
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshots], verbs: [get, list, watch, update]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents], verbs: [get, list]}
  {{- if include "quoin.snapshots" . }}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotclasses], verbs: [get, list, watch]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents], verbs: [watch, update, patch]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents/status], verbs: [update, patch]}
  {{- end }}
  {{- if include "quoin.groupSnapshots" . }}
  - {apiGroups: [groupsnapshot.storage.k8s.io], resources: [volumegroupsnapshotclasses], verbs: [get, list, watch]}
  - apiGroups: [groupsnapshot.storage.k8s.io]
    resources: [volumegroupsnapshotcontents]
    verbs: [get, list, watch, update, patch]
  - {apiGroups: [groupsnapshot.storage.k8s.io], resources: [volumegroupsnapshotcontents/status], verbs: [update, patch]}
  {{- end }}
  {{- if .Values.snapshots.metadataSecret }}
  - {apiGroups: [cbt.storage.k8s.io], resources: [snapshotmetadataservices], verbs: [get]}
  - {apiGroups: [authentication.k8s.io], resources: [tokenreviews], verbs: [create]}
  - {apiGroups: [authorization.k8s.io], resources: [subjectaccessreviews], verbs: [create]}
  {{- end }}
  # Failover.
  - {apiGroups: [""], resources: [nodes, nodes/status], verbs: [patch]}
  - {apiGroups: [""], resources: [pods], verbs: [list, delete]}
  - {apiGroups: [""], resources: [pods/status], verbs: [patch]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get]}
---
# A storage node reads its zone from its node.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  {{- include "quoin.clusterMetadata" (list . "quoin-storage") | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
{{- range list "quoin-controller" "quoin-storage" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  {{- include "quoin.clusterMetadata" (list $ .) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ . }}}
subjects: [{kind: ServiceAccount, name: {{ . }}, namespace: {{ $namespace }}}]
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "quoin.metadata" (list . "controller") | nindent 2 }}
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, list, watch, create, update, delete]}
  # The provisioner publishes capacities, and makes its Deployment their owner.
  - apiGroups: [storage.k8s.io]
    resources: [csistoragecapacities]
    verbs: [get, list, watch, create, update, patch, delete]
  - {apiGroups: [""], resources: [pods], verbs: [get]}
  - {apiGroups: [apps], resources: [replicasets], verbs: [get]}
  # The operator replaces the pods of a failed first install.
  - {apiGroups: [apps], resources: [statefulsets], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "quoin.metadata" (list . "controller") | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: quoin-controller}
subjects: [{kind: ServiceAccount, name: quoin-controller, namespace: {{ $namespace }}}]
{{- if $secure }}
---
# A manager asks whose token a pod joins with.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  {{- include "quoin.clusterMetadata" (list . "quoin-manager") | nindent 2 }}
rules:
  - {apiGroups: [authentication.k8s.io], resources: [tokenreviews], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  {{- include "quoin.clusterMetadata" (list . "quoin-manager") | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: quoin-manager}
subjects: [{kind: ServiceAccount, name: quoin-manager, namespace: {{ $namespace }}}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "quoin.metadata" (list . "manager") | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: {{ include "quoin.caSecrets" . | splitList "," | toJson }}
    verbs: [get]
  - {apiGroups: [""], resources: [configmaps], resourceNames: [quoin-ca-certificates], verbs: [get, patch]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [quoin-storage-names], verbs: [get]}
  # Kubernetes cannot limit `create` to a name.
  - {apiGroups: [""], resources: [configmaps], verbs: [create]}
  {{- if include "quoin.generatedSecrets" . }}
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "quoin.metadata" (list . "manager") | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: quoin-manager}
subjects: [{kind: ServiceAccount, name: quoin-manager, namespace: {{ $namespace }}}]
{{- end }}
{{- if .Values.openshift.enabled }}
{{- $constraints := dict "privileged" (concat (list "node" "attach") $drill $share) }}
{{- if .Values.hostNetwork }}
  {{- $_ := set $constraints "hostnetwork-v2" (list "manager" "storage" "mover") }}
{{- end }}
{{- range $constraint, $components := $constraints }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "quoin.metadata" (list $ $constraint) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:openshift:scc:{{ $constraint }}"}
subjects:
  {{- range $components }}
  - {kind: ServiceAccount, name: quoin-{{ . }}, namespace: {{ $namespace }}}
  {{- end }}
{{- end }}
{{- end }}
