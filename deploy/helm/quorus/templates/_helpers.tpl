{{/* The name of a StatefulSet has at most 52 characters. This one leaves room for the endings of other objects. */}}
{{- define "quorus.name" -}}
{{- $name := .Values.fullnameOverride | default (contains "quorus" .Release.Name | ternary .Release.Name (printf "%s-quorus" .Release.Name)) -}}
{{- if or (gt (len $name) 40) (not (regexMatch "^[a-z]([-a-z0-9]*[a-z0-9])?$" $name)) -}}
{{- fail (printf "%s can't name the objects: set fullnameOverride to at most 40 letters, digits and dashes, with a letter first" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* Takes the root context and the component. */}}
{{- define "quorus.selector" -}}
app.kubernetes.io/name: quorus
app.kubernetes.io/instance: {{ (index . 0).Release.Name | quote }}
app.kubernetes.io/component: {{ index . 1 }}
{{- end -}}

{{- define "quorus.labels" -}}
{{- $root := index . 0 -}}
{{ include "quorus.selector" . }}
app.kubernetes.io/version: {{ $root.Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ $root.Release.Service }}
helm.sh/chart: {{ printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_" }}
{{- end -}}

{{- define "quorus.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end -}}

{{- define "quorus.secret" -}}
{{ .Values.security.existingSecret | default (printf "%s-credentials" (include "quorus.name" .)) }}
{{- end -}}

{{/* What follows the name of a pod in the address of its node. */}}
{{- define "quorus.nodeSuffix" -}}
{{ include "quorus.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:7401
{{- end -}}

{{/* The addresses of all nodes. Takes the root context, and the text before each address. */}}
{{- define "quorus.addresses" -}}
{{- $root := index . 0 -}}
{{- $prefix := index . 1 -}}
{{- range $ordinal := until (int $root.Values.nodes.replicas) -}}
{{ if $ordinal }},{{ end }}{{ $prefix }}{{ include "quorus.name" $root }}-{{ $ordinal }}.{{ include "quorus.nodeSuffix" $root }}
{{- end -}}
{{- end -}}

{{/* The variables with which `quorus` reaches the cluster. Takes the root context, and the file with the key. */}}
{{- define "quorus.clientEnv" -}}
{{- $root := index . 0 -}}
- name: HOME
  value: /tmp
- name: QUORUS_ENDPOINTS
  value: {{ include "quorus.addresses" (list $root ($root.Values.security.enabled | ternary "https://" "http://")) }}
{{- if $root.Values.security.enabled }}
- name: QUORUS_CA_FILE
  value: /etc/quorus/credentials/ca.pem
- name: QUORUS_KEY_FILE
  value: /etc/quorus/credentials/{{ index . 1 }}
{{- end }}
{{- end -}}

{{/* The fields that all pods have. Takes the root context, and the values of the nodes or of some workers. */}}
{{- define "quorus.pod" -}}
{{- $root := index . 0 -}}
# The variables of a Service named quorus would look like settings.
enableServiceLinks: false
securityContext: {{ include "quorus.withoutNulls" $root.Values.podSecurityContext }}
{{- with $root.Values.image.pullSecrets }}
imagePullSecrets:
{{- range . }}
  - name: {{ . | quote }}
{{- end }}
{{- end }}
{{- range $field, $value := pick (index . 1) "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
{{- if $value }}
{{ $field }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "quorus.withoutNulls" -}}
{{- $kept := dict -}}
{{- range $field, $value := . -}}
{{- if not (kindIs "invalid" $value) }}{{ $_ := set $kept $field $value }}{{ end -}}
{{- end -}}
{{- toJson $kept -}}
{{- end -}}

{{/* All groups of workers with their defaults, as JSON. */}}
{{- define "quorus.workers" -}}
{{- $groups := dict -}}
{{- range $name, $given := .Values.workers -}}
{{- if not (kindIs "invalid" $given) -}}
{{- $group := deepCopy $.Values.workerDefaults -}}
{{- /* Helm's `merge` would not let 0 or an empty list replace a default. */ -}}
{{- range $field, $value := $given }}{{ $_ := set $group $field $value }}{{ end -}}
{{- $_ := set $group "pods" (mergeOverwrite (deepCopy $.Values.workerDefaults.pods) ($given.pods | default dict)) -}}
{{- $_ = set $group "queues" ($group.queues | default (list $name)) -}}
{{- $_ = set $groups $name $group -}}
{{- end -}}
{{- end -}}
{{- toJson $groups -}}
{{- end -}}
