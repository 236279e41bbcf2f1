apiVersion: v1
kind: Service
metadata:
  name: {{ include "lockgate.name" . | quote }}
  labels: {{- include "lockgate.labels" . | nindent 4 }}
spec:
  selector: {{- include "lockgate.labels" . | nindent 4 }}
  ports:
    - { name: clients, port: 9093 }
    - { name: operations, port: 9644 }
    {{- if include "lockgate.isOn" .Values.schemaRegistry }}
    - { name: schema-registry, port: 8081 }
    {{- end }}
{{- if (.Values.external).host }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "lockgate.serviceName" (list . "external") }}
  labels: {{- include "lockgate.labels" . | nindent 4 }}
  annotations: {{ include "lockgate.strings" .Values.external.annotations }}
spec:
  type: LoadBalancer
  # Keeps the clients' addresses, for ACLs and quotas.
  externalTrafficPolicy: Local
  {{- if not .Values.external.sourceRanges }}
  {{- fail "external.sourceRanges must list the networks of your clients, or [0.0.0.0/0] to allow all." }}
  {{- end }}
  loadBalancerSourceRanges: {{ toJson .Values.external.sourceRanges }}
  selector: {{- include "lockgate.labels" . | nindent 4 }}
  ports:
    - { name: external, port: {{ .Values.external.port }}, targetPort: external }
{{- end }}
{{- if (.Values.oneAddress).domain }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "lockgate.serviceName" (list . "one-address") }}
  labels: {{- include "lockgate.labels" . | nindent 4 }}
  annotations: {{ include "lockgate.strings" .Values.oneAddress.annotations }}
spec:
  type: LoadBalancer
  externalTrafficPolicy: Local
  {{- if not .Values.oneAddress.sourceRanges }}
  {{- fail "oneAddress.sourceRanges must list the networks of your clients, or [0.0.0.0/0] to allow all." }}
  {{- end }}
  loadBalancerSourceRanges: {{ toJson .Values.oneAddress.sourceRanges }}
  selector: {{- include "lockgate.labels" . | nindent 4 }}
  ports:
    - { name: one-address, port: {{ .Values.oneAddress.port | default 9096 | int }}, targetPort: one-address }
{{- end }}
