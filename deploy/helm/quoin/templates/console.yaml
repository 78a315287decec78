{{- $console := .Values.console | default dict -}}
{{- if $console.enabled -}}
{{- if not (include "quoin.secure" .) -}}
  {{- fail "console.enabled needs identity.enabled, because people log in with their identities" -}}
{{- end -}}
{{- $ingress := $console.ingress | default dict -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "quoin.metadata" (list . "console") | nindent 2 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "quoin.metadata" (list . "console") | nindent 2 }}
spec:
  # Logins are kept in its memory.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {{ include "quoin.selector" "console" }}
  template:
    metadata:
      labels: {{ include "quoin.selector" "console" }}
    spec:
      serviceAccountName: quoin-console
      automountServiceAccountToken: false
      {{- include "quoin.pod" (list . (merge (dict) $console (dict "priorityClassName" ""))) | nindent 6 }}
      {{- include "quoin.affinity" (list .) | nindent 6 }}
      {{- include "quoin.tolerations" (list . $console) | nindent 6 }}
      {{- include "quoin.restricted" . | nindent 6 }}
      containers:
        - name: console
          {{- include "quoin.container" (list . $console) | nindent 10 }}
            {{- include "quoin.joinVariables" "/identity/identity.pem" | nindent 12 }}
          args:
            - console
            - --manager={{ include "quoin.managers" . }}
            - --join=$(QUOIN_JOIN)
            - --join-ca=$(QUOIN_JOIN_CA)
            {{- if $ingress.host }}
            - --listen={{ include "quoin.anyAddress" . }}:7480
            - --url=https://{{ $ingress.host }}{{ $ingress.path | default "" | trimSuffix "/" }}
            - --behind-proxy
          ports: [{name: console, containerPort: 7480}]
          {{- include "quoin.liveness" "console" | nindent 10 }}
          readinessProbe:
            httpGet: {path: /healthz, port: console}
            {{- else }}
            # Only `kubectl port-forward` reaches it. Kubelet's probes would not.
            - --listen=127.0.0.1:7480
            - --url=http://127.0.0.1:7480
            {{- end }}
          {{- include "quoin.confined" . | nindent 10 }}
          volumeMounts:
            - {name: join, mountPath: /join, readOnly: true}
            - {name: identity, mountPath: /identity}
      volumes:
        - {name: identity, emptyDir: {medium: Memory}}
        {{- include "quoin.joinVolume" . | nindent 8 }}
{{- with $ingress.host }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "quoin.metadata" (list $ "console") | nindent 2 }}
spec:
  selector: {{ include "quoin.selector" "console" }}
  ports: [{name: console, port: 7480}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  {{- include "quoin.metadata" (list $ "console") | nindent 2 }}
  annotations: {{ $ingress.annotations | default dict | toJson }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  tls:
    - hosts: [{{ quote . }}]
      {{- with $ingress.tlsSecret }}
      secretName: {{ quote . }}
      {{- end }}
  rules:
    - host: {{ quote . }}
      http:
        paths:
          - path: {{ $ingress.path | default "/" | quote }}
            pathType: Prefix
            backend: {service: {name: quoin-console, port: {name: console}}}
{{- end }}
{{- end }}
