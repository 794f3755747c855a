{{- if .Values.backup.to }}
{{- if eq (trimSuffix "/" .Values.backup.to) (trimSuffix "/" .Values.restore.from) }}
{{- fail "a restored cluster needs a place of its own for backups: let backup.to differ from restore.from" }}
{{- end -}}
# The nodes make the backup themselves. This tells the cluster where to.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "quorus.name" . }}-backup
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorus.labels" (list . "backup") | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 4
  template:
    metadata:
      labels: {{- include "quorus.selector" (list . "backup") | nindent 8 }}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      {{- include "quorus.pod" (list . (pick .Values.nodes "nodeSelector" "tolerations")) | nindent 6 }}
      containers:
        - name: start
          image: {{ include "quorus.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - quorus
            - backup
            - start
            - {{ printf "--to=%s" .Values.backup.to | quote }}
            - {{ printf "--copy-every=%s" .Values.backup.copyEvery | quote }}
            - {{ printf "--keep=%s" .Values.backup.keep | quote }}
            - --timeout=1m
          env: {{- include "quorus.clientEnv" (list . "admin.key") | nindent 12 }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
          securityContext: {{ include "quorus.withoutNulls" .Values.securityContext }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            {{- if .Values.security.enabled }}
            - {name: credentials, mountPath: /etc/quorus/credentials, readOnly: true}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- if .Values.security.enabled }}
        - name: credentials
          secret:
            secretName: {{ include "quorus.secret" . }}
            defaultMode: 288 # 0440
            items: [{key: ca.pem, path: ca.pem}, {key: admin.key, path: admin.key}]
        {{- end }}
{{- end }}
