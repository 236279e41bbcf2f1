{{- $metrics := .Values.metrics | default dict }}
{{- if include "lockgate.isOn" $metrics.serviceMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "lockgate.name" . | quote }}
  labels: {{ merge (include "lockgate.strings" $metrics.serviceMonitor.labels | fromJson) (include "lockgate.labels" . | fromYaml) | toJson }}
spec:
  selector:
    matchLabels: {{- include "lockgate.labels" . | nindent 6 }}
  endpoints:
    - port: operations
      scheme: https
      authorization:
        credentials: { name: {{ required "metrics.serviceMonitor needs metrics.tokenSecret." $metrics.tokenSecret | quote }}, key: token }
      tlsConfig:
        {{- $advice := "metrics.serviceMonitor needs caSecret: a Secret with the output of `lockgate cluster ca` in the key ca.crt." }}
        ca: { secret: { name: {{ required $advice $metrics.serviceMonitor.caSecret | quote }}, key: ca.crt } }
        serverName: {{ include "lockgate.name" . }}.{{ .Release.Namespace }}.svc
      # The labels that the rules and dashboards expect.
      relabelings:
        - { targetLabel: job, replacement: lockgate }
        - { targetLabel: cluster, replacement: {{ printf "%s/%s" .Release.Namespace (include "lockgate.name" .) | quote }} }
        - { targetLabel: host, sourceLabels: [__meta_kubernetes_pod_name] }
{{- end }}
{{- if include "lockgate.isOn" $metrics.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "lockgate.name" . | quote }}
  labels: {{ merge (include "lockgate.strings" $metrics.rules.labels | fromJson) (include "lockgate.labels" . | fromYaml) | toJson }}
spec: {{- .Files.Get "lockgate.rules.yml" | nindent 2 }}
{{- end }}
