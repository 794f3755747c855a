# For clients. It has only the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorus.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorus.labels" (list . "node") | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "quorus.selector" (list . "node") | nindent 4 }}
  ports:
    - {name: grpc, port: 7401, targetPort: grpc, appProtocol: tcp}
    - {name: http, port: 8401, targetPort: http, appProtocol: tcp}
---
# Gives each node a name. A node is ready only after the others have reached it by that name.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorus.name" . }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorus.labels" (list . "node") | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "quorus.selector" (list . "node") | nindent 4 }}
  ports:
    - {name: grpc, port: 7401, targetPort: grpc, appProtocol: tcp}
    - {name: http, port: 8401, targetPort: http, appProtocol: tcp}
