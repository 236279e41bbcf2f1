{{- $removed := list }}
{{- /* 0 was the default, which --reuse-values carries along. */}}
{{- if ne (toString (.Values.journalWaitMs | default 0)) "0" }}{{ $removed = append $removed "journalWaitMs" }}{{ end }}
{{- $settings := include "lockgate.environment" . | fromJson }}
{{- range list "LOCKGATE_CLUSTER__JOURNAL_WAIT_MS" "LOCKGATE_CLUSTER__ACCEPT_JOURNAL_LOSS" }}
{{- if hasKey $settings . }}{{ $removed = append $removed (print "env." .) }}{{ end }}
{{- end }}
{{- $reason := "only `lockgate broker forget` gives up journal records now" }}
{{- $concernsJournal := not (empty $removed) }}
{{- if hasKey $settings "LOCKGATE_GROUPS__ALERT_WITHOUT_MEMBERS" }}
{{- $removed = append $removed "env.LOCKGATE_GROUPS__ALERT_WITHOUT_MEMBERS" }}
{{- $alertReason := "a group's own alert.max.lag.ms decides about its alerts now" }}
{{- $reason = ternary (printf "%s, and %s" $reason $alertReason) $alertReason $concernsJournal }}
{{- end }}
{{- with $removed }}
{{- /* With --reuse-values, null would bring the release's old value back. */}}
{{- $flags := printf "--reset-then-reuse-values --set %s=null" (join "=null," .) }}
{{- $message := printf "Remove %s from the values: %s." (join " and " .) $reason }}
{{- $message = printf "%s In place of --reuse-values, pass %s." $message $flags }}
{{- if and $concernsJournal (not (include "lockgate.hasJournal" $)) }}
{{- $message = print $message " If topics choose the journal, also set journal.perTopic=true." }}
{{- end }}
{{- fail $message }}
{{- end }}
