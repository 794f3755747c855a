{{- $monitoring := .Values.monitoring }}
{{- $labels := merge (include "quorus.labels" (list . "node") | fromYaml) $monitoring.labels }}
{{- if $monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "quorus.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  # The rules and the dashboards expect the job `quorus`.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{- include "quorus.selector" (list . "node") | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      path: /metrics
      # Many metrics have a label `namespace`, which means that of Quorus.
      honorLabels: true
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
      {{- if .Values.security.enabled }}
      scheme: https
      tlsConfig:
        serverName: {{ include "quorus.name" . }}
        ca:
          secret: {name: {{ include "quorus.secret" . }}, key: ca.pem}
      authorization:
        credentials: {name: {{ include "quorus.secret" . }}, key: metrics.key}
      {{- end }}
{{- end }}
{{- if $monitoring.rules }}
{{- $rules := .Files.Get "files/quorus.rules" | replace "< 20e9" (printf "< %d" (int64 $monitoring.diskFreeBytes)) }}
{{- if $monitoring.runbookUrl }}
{{- $rules = replace "https://runbooks.example.org/quorus" (trimSuffix "/" $monitoring.runbookUrl) $rules }}
{{- else }}
{{- $rules = regexReplaceAll "(?m)^ +runbook_url: .*\n" $rules "" }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "quorus.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec: {{- fromYaml $rules | toYaml | nindent 2 }}
{{- end }}
