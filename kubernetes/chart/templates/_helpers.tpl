{{- define "lockgate.labels" -}}
app.kubernetes.io/name: lockgate
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The broker's settings. Kubernetes fills in the $(VARIABLES). */}}
{{- define "lockgate.settings" -}}
{{- if not (regexMatch "^(s3|az|gs)://." .Values.url) }}
{{- fail "url is required: the cluster's bucket and prefix, such as s3://my-bucket/kafka." }}
{{- end }}
{{- $external := .Values.external }}
LOCKGATE_CLUSTER: {{ .Values.url | quote }}
LOCKGATE_CLUSTER__URL: {{ .Values.url | quote }}
LOCKGATE_CLUSTER__BIND: 0.0.0.0:9094
LOCKGATE_CLUSTER__ADVERTISED: $(POD_IP):9094
LOCKGATE_CLUSTER__BOOTSTRAP_SERVERS: {{ .Release.Name }}.$(POD_NAMESPACE).svc:9093{{ with $external.host }},{{ . }}:{{ $external.port }}{{ end }}
LOCKGATE_CLUSTER__SHARDS: {{ max 4 .Values.replicas }}
LOCKGATE_CLUSTER__ZONE: $(POD_ZONE)
LOCKGATE_JOURNAL_FOLDER: /run/lockgate-journal
LOCKGATE_LISTENERS__0__ADVERTISED: $(POD_IP):9093
LOCKGATE_HTTP__BIND: 0.0.0.0:9644
LOCKGATE_HTTP__TLS: true
LOCKGATE_LOG__FORMAT: json
{{- with .Values.acknowledge }}
LOCKGATE_CLUSTER__ACKNOWLEDGE: {{ quote . }}
{{- end }}
{{- with .Values.journalWaitMs }}
LOCKGATE_CLUSTER__JOURNAL_WAIT_MS: {{ kindIs "string" . | ternary . (toJson .) | quote }}
{{- end }}
{{- if $external.host }}
LOCKGATE_LISTENERS__1__NAME: external
LOCKGATE_LISTENERS__1__BIND: 0.0.0.0:9095
LOCKGATE_LISTENERS__1__ADVERTISED: $(NODE_IP):{{ $external.port }}
{{- end }}
{{- if .Values.schemaRegistry.enabled }}
LOCKGATE_SCHEMA_REGISTRY__ENABLED: true
LOCKGATE_SCHEMA_REGISTRY__BIND: 0.0.0.0:8081
{{- end }}
{{- end }}

{{/* Empty unless the load balancer accepts all addresses. */}}
{{- define "lockgate.exposureWarning" -}}
{{- if and .Values.external.host (not .Values.external.sourceRanges) -}}
WARNING: external.sourceRanges is empty, so the load balancer {{ .Release.Name }}-external is open to the internet, unless it is internal. Set it to the networks of your clients, or to [0.0.0.0/0] to allow all.
{{- end }}
{{- end }}
