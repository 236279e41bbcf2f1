{{/* The pod of a broker. Takes the context, and whether it is that of the StatefulSet, which has a volume for the journal. */}}
{{- define "lockgate.pod" -}}
{{- $hasVolume := last . }}
{{- with first . }}
{{- $labels := include (ternary "lockgate.journalLabels" "lockgate.labels" $hasVolume) . }}
{{- $folder := dict "LOCKGATE_JOURNAL_FOLDER" (ternary "/var/lib/lockgate/journal" "" $hasVolume) }}
{{- $storage := include "lockgate.volumes" . | fromJson }}
{{- $mounts := $storage.mounts }}
{{- if $hasVolume }}{{ $mounts = prepend $mounts (dict "name" "lockgate-journal" "mountPath" "/var/lib/lockgate") }}{{ end -}}
metadata:
  labels: {{- $labels | nindent 4 }}
    {{- range $name, $value := .Values.podLabels }}
    {{ $name | quote }}: {{ include "lockgate.string" $value | quote }}
    {{- end }}
  annotations: {{ include "lockgate.strings" .Values.podAnnotations }}
spec:
  serviceAccountName: {{ include "lockgate.serviceAccount" . | quote }}
  automountServiceAccountToken: false
  # The variables of a Service named lockgate would look like settings.
  enableServiceLinks: false
  # At SIGTERM a broker hands over its shards and finishes its requests.
  terminationGracePeriodSeconds: 180
  securityContext: {{ include "lockgate.podSecurity" . }}
  {{- with .Values.affinity }}
  affinity: {{ toJson . }}
  {{- end }}
  {{- with .Values.priorityClassName }}
  priorityClassName: {{ quote . }}
  {{- end }}
  topologySpreadConstraints:
    {{- range .Values.topologySpreadConstraints }}
    - {{ toJson . }}
    {{- else }}
    {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
    - topologyKey: {{ . }}
      maxSkew: 1
      {{- if and (eq . "kubernetes.io/hostname") $hasVolume }}
      # The three copies of a journal need different nodes. A single node has no skew, and takes all pods.
      whenUnsatisfiable: DoNotSchedule
      nodeTaintsPolicy: Honor
      {{- else }}
      whenUnsatisfiable: ScheduleAnyway
      {{- end }}
      {{- if not $hasVolume }}
      matchLabelKeys: [pod-template-hash]
      {{- end }}
      labelSelector:
        matchLabels: {{- $labels | nindent 10 }}
    {{- end }}
    {{- end }}
  nodeSelector: {{ include "lockgate.strings" .Values.nodeSelector }}
  tolerations: {{ toJson .Values.tolerations }}
  imagePullSecrets: {{ include "lockgate.pullSecrets" . }}
  volumes: {{ toJson $storage.volumes }}
  containers:
    - name: broker
      image: {{ include "lockgate.image" . }}
      {{- with .Values.image.pullPolicy }}
      imagePullPolicy: {{ . }}
      {{- end }}
      env:
        - name: POD_IP
          valueFrom: { fieldRef: { fieldPath: status.podIP } }
        - name: NODE_IP
          valueFrom: { fieldRef: { fieldPath: status.hostIP } }
        - name: NODE_NAME
          valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
        - name: POD_NAMESPACE
          valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
        - name: POD_ZONE
          valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
        {{- include "lockgate.variables" (mergeOverwrite $folder (include "lockgate.environment" . | fromJson)) | trim | nindent 8 }}
      {{- with .Values.credentialsSecret }}
      envFrom:
        - secretRef: { name: {{ quote . }} }
      {{- end }}
      ports:
        - { name: clients, containerPort: 9093 }
        - { name: brokers, containerPort: 9094 }
        - { name: operations, containerPort: 9644 }
        {{- if (.Values.external).host }}
        - { name: external, containerPort: 9095, hostPort: {{ .Values.external.port }} }
        {{- end }}
        {{- if (.Values.oneAddress).domain }}
        - { name: one-address, containerPort: 9096 }
        {{- end }}
      startupProbe:
        httpGet: { scheme: HTTPS, port: operations, path: /healthz }
        periodSeconds: 2
        failureThreshold: 150
      livenessProbe:
        httpGet: { scheme: HTTPS, port: operations, path: /healthz }
        timeoutSeconds: 5
        failureThreshold: 6
      readinessProbe:
        httpGet: { scheme: HTTPS, port: operations, path: /readyz }
        periodSeconds: 2
        timeoutSeconds: 2
      lifecycle:
        # Time for the Services to stop sending new connections here.
        preStop: { sleep: { seconds: 5 } }
      terminationMessagePolicy: FallbackToLogsOnError
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: { drop: [ALL] }
      resources: {{- toYaml .Values.resources | nindent 8 }}
      volumeMounts: {{ toJson $mounts }}
{{- end }}
{{- end }}

{{/* The items of a container's `env`. Takes the values by name. */}}
{{- define "lockgate.variables" -}}
{{- range $name, $value := . }}
- name: {{ $name }}
  {{- if and (kindIs "map" $value) (hasKey $value "valueFrom") }}
  valueFrom: {{ toJson $value.valueFrom }}
  {{- else }}
  value: {{ include "lockgate.string" $value | quote }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The `volumes` and `mounts` with the files that settings and variables name, as JSON. */}}
{{- define "lockgate.volumes" -}}
{{- $volumes := list }}
{{- $mounts := list }}
{{- range $key, $name := include "lockgate.secrets" . | fromJson }}
{{- $volumes = append $volumes (dict "name" (print "lockgate-" $key) "secret" (dict "secretName" (toString $name))) }}
{{- $mounts = append $mounts (dict "name" (print "lockgate-" $key) "mountPath" (print "/run/lockgate-" $key) "readOnly" true) }}
{{- end }}
{{- $volumes = concat $volumes (.Values.volumes | default list) | default list }}
{{- $mounts = concat $mounts (.Values.volumeMounts | default list) | default list }}
{{- dict "volumes" $volumes "mounts" $mounts | toJson }}
{{- end }}
