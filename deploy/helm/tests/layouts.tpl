{{/*
Fails unless each case gets its layout: managers, storage nodes, copies, the use of the control plane, and the minimum
of copies unless that is a majority.
*/}}
{{- define "nodes" }}
worker: {}
ssd: {labels: {ssd: "true"}}
pi: {labels: {kubernetes.io/arch: arm64}}
windows: {labels: {kubernetes.io/os: windows}}
plane: {taints: [{key: node-role.kubernetes.io/control-plane, effect: NoSchedule}]}
gpu: {taints: [{key: gpu, value: big, effect: NoSchedule}]}
away: {taints: [{key: node.kubernetes.io/not-ready, effect: NoExecute}]}
{{- end }}

{{- define "cases" }}
- {nodes: [], layout: 3 3 3 false}
- {nodes: [plane], layout: 1 1 1 true}
- {nodes: [plane, worker], layout: 1 2 2 true}
- {nodes: [plane, worker, worker], layout: 3 3 3 true}
- {nodes: [plane, worker, worker], values: {useControlPlane: "false"}, layout: 1 2 2 false}
- {nodes: [plane, worker, worker, ssd, away, gpu, windows], layout: 3 4 3 false}
- {nodes: [worker, ssd, ssd, ssd], values: {storage: {nodeSelector: {ssd: "true"}}}, layout: 3 3 3 false}
- {nodes: [ssd, ssd, ssd, gpu], values: {storage: {tolerations: [{key: gpu, value: big}]}}, layout: 3 4 3 false}
- {nodes: [ssd, ssd, ssd, gpu], values: {storage: {tolerations: [{key: gpu, value: small}]}}, layout: 3 3 3 false}
- {nodes: [worker, worker, pi, pi], layout: 3 4 3 false}
- {nodes: [worker, worker, pi, pi], values: {image: {architectures: [amd64, arm64]}}, layout: 3 4 3 false}
- {nodes: [worker, worker, pi, pi], values: {image: {architectures: [amd64]}}, layout: 1 2 2 true}
- nodes: [worker]
  kept: {managers: "3", storageNodes: "5", copies: "3", useControlPlane: "false"}
  layout: 3 5 3 false
- nodes: [worker, worker, worker]
  kept: {managers: "1", storageNodes: "1", copies: "1", useControlPlane: "true"}
  values: {storage: {replicas: 3}}
  layout: 1 3 1 true
- {nodes: [plane, ssd, ssd], values: {storage: {nodeSelector: {ssd: "true"}}}, layout: 3 2 2 true 1}
- {nodes: [ssd, ssd, ssd], values: {storageClass: {replicas: 2, minReplicas: majority}}, layout: 3 3 2 false}
- {nodes: [], values: {storageClass: {replicas: 2}}, layout: 3 3 2 false}
- {nodes: [ssd, ssd, ssd], kept: {copies: "2"}, layout: 3 3 2 false}
- {kept: {copies: "2"}, values: {storageClass: {minReplicas: 1}}, layout: 3 3 2 false 1}
- {kept: {copies: "2", minCopies: "1"}, layout: 3 3 2 false 1}
- {kept: {copies: "2", minCopies: "1"}, values: {storageClass: {replicas: 3}}, layout: 3 3 3 false}
{{- end }}

{{- range $case := include "cases" . | fromYamlArray }}
  {{- $nodes := list }}
  {{- range $case.nodes }}
    {{- $node := get (include "nodes" $ | fromYaml) . }}
    {{- $labels := merge ($node.labels | default dict) (dict "kubernetes.io/os" "linux" "kubernetes.io/arch" "amd64") }}
    {{- $nodes = append $nodes (dict "metadata" (dict "labels" $labels) "spec" (pick $node "taints")) }}
  {{- end }}
  {{- $values := mergeOverwrite (deepCopy $.Values) ($case.values | default dict) }}
  {{- $input := dict "values" $values "nodes" $nodes "kept" ($case.kept | default dict) }}
  {{- $layout := include "quoin.decide" $input | fromJson }}
  {{- $found := cat $layout.managers $layout.storageNodes $layout.copies $layout.useControlPlane $layout.minCopies }}
  {{- if ne (trimSuffix " majority" $found) $case.layout }}
    {{- fail (cat "the layout is" $found "for" (toJson $case)) }}
  {{- end }}
{{- end }}
