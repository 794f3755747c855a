{{- range $group, $workers := include "quorus.workers" . | fromJson }}
{{- $component := printf "worker-%s" $group }}
{{- $name := printf "%s-%s" (include "quorus.name" $) $component }}
{{- $labels := include "quorus.labels" (list $ $component) }}
{{- $makesPods := eq $workers.kind "pod" }}
{{- $stop := int ($workers.stopSeconds | default (ternary 310 10 (empty $workers.terminationGracePeriodSeconds))) }}
{{- $grace := int ($workers.terminationGracePeriodSeconds | default (ternary (add 50 $stop) 60 (eq $workers.kind "exec"))) }}
{{- $pods := $workers.pods }}
{{- /* An upgrade with `--reuse-values` has the defaults of the earlier chart. */}}
{{- $_ := set $pods "runVolumes" (merge ($pods.runVolumes | default dict) (dict "size" "10Gi" "keep" "24h")) }}
{{- /* The pods of steps pull the image of Quorus for their copies. */}}
{{- if and $makesPods $.Values.image.pullSecrets }}
{{- $spec := $pods.template.spec | default dict }}
{{- $secrets := $spec.imagePullSecrets | default list }}
{{- range $.Values.image.pullSecrets }}{{ $secrets = append $secrets (dict "name" .) }}{{ end }}
{{- $_ := set $pods.template "spec" (set $spec "imagePullSecrets" (uniq $secrets)) }}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- $labels | nindent 4 }}
  {{- with $workers.serviceAccountAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- if $makesPods }}
{{- if or (not $pods.namespace) (eq $pods.namespace $.Release.Namespace) }}
{{- fail (printf "set workers.%s.pods.namespace to another namespace than that of the release: whoever creates pods can read the Secrets of their namespace" $group) }}
{{- end }}
{{- if not $pods.allowImages }}
{{- fail (printf "set workers.%s.pods.allowImages to the images that steps may use, such as registry.example.org/team/*" $group) }}
{{- end }}
{{- /* Releases in different namespaces may have the same name. */}}
{{- $role := printf "%s.%s" $name $.Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $role }}
  namespace: {{ $pods.namespace | quote }}
  labels: {{- $labels | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [create, get, list, watch, patch, delete]}
  - {apiGroups: [""], resources: [pods/log], verbs: [get]}
  - {apiGroups: [""], resources: [events], verbs: [list]}
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  {{- if $pods.runVolumes.enabled }}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [create, get, list, delete]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $role }}
  namespace: {{ $pods.namespace | quote }}
  labels: {{- $labels | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $role }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ $.Release.Namespace | quote }}}
{{- with $pods.template }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- $labels | nindent 4 }}
data:
  pod.yaml: {{ merge (dict "apiVersion" "v1" "kind" "Pod") . | toYaml | quote }}
{{- end }}
{{- with $pods.profiles }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-profiles
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- $labels | nindent 4 }}
data:
  {{- range $profile, $written := . }}
  {{ $profile }}.yaml: {{ toYaml $written | quote }}
  {{- end }}
{{- end }}
{{- end }}
{{- $hasProfiles := and $makesPods (not (empty $pods.profiles)) }}
{{- $hasTemplate := and $makesPods (not (empty $pods.template)) }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- $labels | nindent 4 }}
spec:
  {{- if not (kindIs "invalid" $workers.replicas) }}
  replicas: {{ int $workers.replicas }}
  {{- end }}
  selector:
    matchLabels: {{- include "quorus.selector" (list $ $component) | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "quorus.selector" (list $ $component) | fromYaml) $workers.podLabels | toYaml | nindent 8 }}
      {{- /* A worker reads its template and its profiles only at its start. */}}
      {{- with merge (or $hasTemplate $hasProfiles | ternary (dict "checksum/template" (list $pods.template $pods.profiles | toJson | sha256sum)) dict) $workers.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: {{ $makesPods }}
      terminationGracePeriodSeconds: {{ $grace }}
      {{- include "quorus.pod" (list $ $workers) | nindent 6 }}
      containers:
        - name: worker
          image: {{ $workers.image | default (include "quorus.image" $) | quote }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          {{- with $workers.command }}
          command: {{ toJson . }}
          {{- end }}
          {{- if eq $workers.kind "custom" }}
          args: {{ toJson $workers.args }}
          {{- else }}
          workingDir: /tmp
          args:
            - quorus
            - worker
            - {{ $workers.kind }}
            - {{ join "," $workers.queues | printf "--queue=%s" | quote }}
            - --concurrency={{ int $workers.concurrency }}
            {{- if $makesPods }}
            - --kube-namespace={{ $pods.namespace }}
            - --state=/tmp/state
            - --keep-running
            {{- range $pods.allowImages }}
            - {{ printf "--allow-image=%s" . | quote }}
            {{- end }}
            {{- if $hasTemplate }}
            - --template=/etc/quorus/template/pod.yaml
            {{- end }}
            {{- if $hasProfiles }}
            - --profiles=/etc/quorus/profiles
            {{- end }}
            {{- if $pods.runVolumes.enabled }}
            - --run-volumes
            - --volume-size={{ $pods.runVolumes.size }}
            - --keep-volumes={{ $pods.runVolumes.keep }}
            {{- with $pods.runVolumes.storageClass }}
            - --volume-class={{ . }}
            {{- end }}
            {{- if $pods.runVolumes.shared }}
            - --shared-volumes
            {{- end }}
            {{- end }}
            {{- if not (regexMatch "--files-image" (toJson $workers.args)) }}
            - {{ printf "--files-image=%s" (include "quorus.image" $) | quote }}
            {{- end }}
            {{- if $.Values.files.url }}
            {{- with $.Values.files.secret }}
            - {{ printf "--files-secret=%s" . | quote }}
            {{- end }}
            {{- end }}
            {{- else }}
            - --shutdown-grace={{ max 1 (sub $grace $stop) }}s
            {{- end }}
            {{- range $workers.args }}
            - {{ . | quote }}
            {{- end }}
          {{- end }}
          env:
            {{- include "quorus.clientEnv" (list $ "worker.key") | nindent 12 }}
            {{- with $.Values.files.url }}
            - name: QUORUS_FILES
              value: {{ . | quote }}
            {{- end }}
            {{- range $workers.env }}
            - {{ toJson . }}
            {{- end }}
          {{- if or $.Values.files.secret $workers.envFrom }}
          envFrom:
            {{- with $.Values.files.secret }}
            - secretRef: {name: {{ . | quote }}}
            {{- end }}
            {{- range $workers.envFrom }}
            - {{ toJson . }}
            {{- end }}
          {{- end }}
          resources: {{ toJson $workers.resources }}
          securityContext: {{ include "quorus.withoutNulls" $.Values.securityContext }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            {{- if $.Values.security.enabled }}
            - {name: credentials, mountPath: /etc/quorus/credentials, readOnly: true}
            {{- end }}
            {{- if $hasTemplate }}
            - {name: template, mountPath: /etc/quorus/template, readOnly: true}
            {{- end }}
            {{- if $hasProfiles }}
            - {name: profiles, mountPath: /etc/quorus/profiles, readOnly: true}
            {{- end }}
            {{- range $workers.volumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- if $.Values.security.enabled }}
        # Steps can read what their worker can, so it gets no other credentials.
        - name: credentials
          projected:
            defaultMode: 288 # 0440
            sources:
              - secret:
                  name: {{ include "quorus.secret" $ }}
                  items: [{key: ca.pem, path: ca.pem}]
              - secret:
                  name: {{ $workers.keySecret | default (include "quorus.secret" $) }}
                  items: [{key: {{ empty $workers.keySecret | ternary "worker.key" "key" }}, path: worker.key}]
        {{- end }}
        {{- if $hasTemplate }}
        - {name: template, configMap: {name: {{ $name }}}}
        {{- end }}
        {{- if $hasProfiles }}
        - {name: profiles, configMap: {name: {{ $name }}-profiles}}
        {{- end }}
        {{- range $workers.volumes }}
        - {{ toJson . }}
        {{- end }}
{{- end }}
