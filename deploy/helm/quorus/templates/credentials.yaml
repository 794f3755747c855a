{{- if .Values.security.enabled }}
{{- if not .Values.security.existingSecret }}
{{- /* Like `quorusd trust new`, this makes only what the Secret does not have yet. */}}
{{- $data := (lookup "v1" "Secret" .Release.Namespace (include "quorus.secret" .)).data | default dict }}
{{- if not (hasKey $data "ca.pem") }}
{{- $root := genCAWithKey "Quorus root" 3650 (genPrivateKey "ecdsa") }}
{{- $_ := set $data "ca.pem" (b64enc $root.Cert) }}
{{- $_ = set $data "ca.key" (b64enc $root.Key) }}
{{- end }}
{{- if not (hasKey $data "join.secret") }}
{{- $_ := set $data "join.secret" (randBytes 32 | sha256sum | b64enc) }}
{{- end }}
{{- range $file := list "admin.key" "metrics.key" "worker.key" }}
{{- if not (hasKey $data $file) }}
{{- $_ := set $data $file (printf "quorus_%s_%s" (randBytes 32 | sha256sum | trunc 16) (randBytes 32 | sha256sum) | b64enc) }}
{{- end }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "quorus.secret" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorus.labels" (list . "node") | nindent 4 }}
  annotations:
    # The volumes outlive the release, and their cluster needs these credentials.
    helm.sh/resource-policy: keep
data: {{- toYaml $data | nindent 2 }}
---
{{- end }}
{{- $queues := list }}
{{- range include "quorus.workers" . | fromJson }}
{{- if not .keySecret }}{{ $queues = concat $queues .queues }}{{ end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "quorus.name" . }}-queues
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorus.labels" (list . "node") | nindent 4 }}
data:
  worker.queues: {{ $queues | default (list "default") | uniq | sortAlpha | join "\n" | quote }}
{{- end }}
