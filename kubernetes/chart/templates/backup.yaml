{{- if (.Values.backup).url }}
{{- $backup := .Values.backup }}
{{- if not (regexMatch "^(s3|az|gs)://." $backup.url) }}
{{- fail "backup.url must be a bucket URL, such as s3://my-backup/kafka." }}
{{- end }}
{{- if eq (include "lockgate.bucket" $backup.url) (include "lockgate.bucket" .Values.url) }}
{{- fail "backup.url: the backup is in the cluster's own bucket, and would be lost with it; use another bucket, best in another account." }}
{{- end }}
{{- /* The name of a CronJob has at most 52 characters. */}}
{{- $name := printf "%s-backup" (include "lockgate.name" . | trunc 45) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- include "lockgate.labels" . | nindent 4 }}
  annotations: {{ include "lockgate.strings" $backup.serviceAccountAnnotations }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  labels: {{- include "lockgate.labels" . | nindent 4 }}
spec:
  schedule: {{ $backup.schedule | default "@hourly" | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        metadata:
          {{- /* With the brokers' labels, their Services and disruption budget would select this pod. */}}
          labels: {{ include "lockgate.strings" (merge (dict "app.kubernetes.io/name" "lockgate-backup") ($backup.podLabels | default dict)) }}
        spec:
          restartPolicy: Never
          serviceAccountName: {{ $name }}
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext: {{ include "lockgate.podSecurity" . }}
          nodeSelector: {{ include "lockgate.strings" .Values.nodeSelector }}
          tolerations: {{ toJson .Values.tolerations }}
          imagePullSecrets: {{ include "lockgate.pullSecrets" . }}
          volumes: {{ toJson $backup.volumes }}
          containers:
            - name: copy
              image: {{ include "lockgate.image" . }}
              imagePullPolicy: {{ .Values.image.pullPolicy }}
              args: {{ list "backup" "copy" "--from" .Values.url "--to" $backup.url "--keep" (include "lockgate.string" ($backup.keep | default 48)) "--notify-cluster" | toJson }}
              {{- with $backup.credentialsSecret }}
              envFrom:
                - secretRef: { name: {{ quote . }} }
              {{- end }}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: { drop: [ALL] }
              resources: {{ toJson $backup.resources }}
              volumeMounts: {{ toJson $backup.volumeMounts }}
{{- end }}
