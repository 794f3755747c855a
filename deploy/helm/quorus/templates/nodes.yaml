{{- $name := include "quorus.name" . }}
{{- $nodes := .Values.nodes }}
{{- /* A node that was removed from the cluster is not ready. One that is ready has replicas that would be lost. */}}
{{- $before := dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) }}
{{- range $ordinal := untilStep (int $nodes.replicas) (int $before) 1 }}
{{- $pod := printf "%s-%d" $name $ordinal }}
{{- range dig "status" "conditions" list (lookup "v1" "Pod" $.Release.Namespace $pod) }}
{{- if and (eq .type "Ready") (eq .status "True") }}
{{- fail (printf "the node in pod %s is still part of the cluster: remove it with `quorus nodes remove` before you lower nodes.replicas" $pod) }}
{{- end }}
{{- end }}
{{- end }}
{{- if and .Values.restore.from (not $nodes.init) }}
{{- fail "restore.from makes a new cluster, so it needs nodes.init" }}
{{- end -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorus.labels" (list . "node") | nindent 4 }}
  {{- with $nodes.serviceAccountAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorus.labels" (list . "node") | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "quorus.selector" (list . "node") | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorus.labels" (list . "node") | nindent 4 }}
spec:
  replicas: {{ int $nodes.replicas }}
  serviceName: {{ $name }}-nodes
  # No node is ready without others. Upgrades still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "quorus.selector" (list . "node") | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "quorus.selector" (list . "node") | fromYaml) $nodes.podLabels | toYaml | nindent 8 }}
      {{- with $nodes.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: false
      {{- include "quorus.pod" (list . $nodes) | nindent 6 }}
      topologySpreadConstraints:
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: {{ eq $nodes.spread "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector:
            matchLabels: {{- include "quorus.selector" (list $ "node") | nindent 14 }}
        {{- end }}
      containers:
        - name: quorusd
          image: {{ include "quorus.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          # Not every Kubernetes tells a pod its zone, and a label must not be empty.
          command: [sh, -c, 'exec quorusd serve --labels "host=$MACHINE${ZONE:+,zone=$ZONE}" "$@"', quorusd]
          args:
            - --init={{ $nodes.init }}
            - --join={{ include "quorus.addresses" (list . "") }}
            - --advertise=$(POD).{{ include "quorus.nodeSuffix" . }}
            - --listen={{ .Values.ipv6 | ternary "[::]" "0.0.0.0" }}:7401
            - --http-listen={{ .Values.ipv6 | ternary "[::]" "0.0.0.0" }}:8401
            - --data-dir=/var/lib/quorus/data
            {{- if .Values.security.enabled }}
            {{- $service := printf "%s.%s.svc" $name .Release.Namespace }}
            {{- $names := list $name (trimSuffix ".svc" $service) $service (printf "%s.%s" $service .Values.clusterDomain) "localhost" "127.0.0.1" }}
            - --credentials-dir=/etc/quorus/credentials
            - {{ concat $names .Values.security.names | join "," | printf "--tls-names=%s" | quote }}
            {{- end }}
            {{- with .Values.restore.from }}
            - {{ printf "--restore=%s" . | quote }}
            - {{ printf "--restore-at=%s" $.Values.restore.at | quote }}
            - --restore-rehearsal={{ $.Values.restore.rehearsal }}
            {{- end }}
            {{- range $setting, $value := $nodes.settings }}
            {{- /* JSON keeps Helm from writing a large number with an exponent. */}}
            {{- $text := kindIs "string" $value | ternary $value (toJson $value) }}
            {{- if kindIs "slice" $value }}{{ $text = join "," $value }}{{ end }}
            - {{ printf "--%s=%s" (regexReplaceAll "[._]" $setting "-") $text | quote }}
            {{- end }}
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: MACHINE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            # For `kubectl exec POD -- quorus`.
            {{- include "quorus.clientEnv" (list . "admin.key") | nindent 12 }}
            {{- range $nodes.env }}
            - {{ toJson . }}
            {{- end }}
          {{- if or .Values.backup.secret $nodes.envFrom }}
          envFrom:
            {{- with .Values.backup.secret }}
            - secretRef: {name: {{ . | quote }}}
            {{- end }}
            {{- range $nodes.envFrom }}
            - {{ toJson . }}
            {{- end }}
          {{- end }}
          ports:
            - {name: grpc, containerPort: 7401}
            - {name: http, containerPort: 8401}
          readinessProbe:
            httpGet: {path: "/readyz?replicas", port: http}
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /livez, port: http}
            timeoutSeconds: 10
            failureThreshold: 6
          resources: {{ toJson $nodes.resources }}
          securityContext: {{ include "quorus.withoutNulls" .Values.securityContext }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorus}
            - {name: tmp, mountPath: /tmp}
            {{- if .Values.security.enabled }}
            - {name: credentials, mountPath: /etc/quorus/credentials, readOnly: true}
            {{- end }}
            {{- range $nodes.volumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- if .Values.security.enabled }}
        - name: credentials
          projected:
            defaultMode: 288 # 0440
            sources:
              - secret:
                  name: {{ include "quorus.secret" . }}
                  # The Secret need not have all files. A node names those that it misses.
                  optional: true
                  items:
                    {{- range list "ca.pem" "ca.key" "join.secret" "admin.key" "metrics.key" "worker.key" }}
                    - {key: {{ . }}, path: {{ . }}}
                    {{- end }}
              - configMap: {name: {{ $name }}-queues}
        {{- end }}
        {{- range $nodes.volumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      # These fields can never change, so no label has a version.
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $nodes.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ $nodes.storage.size | quote }}}
