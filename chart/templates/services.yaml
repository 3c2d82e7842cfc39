# Members must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "conclave.metadata" (dict "root" . "suffix" "headless") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "conclave.selector" (list . "member") | nindent 4 }}
  ports:
  - {name: client, port: 2379, targetPort: client}
  - {name: peer, port: 2380, targetPort: peer}
  - {name: metrics, port: 2381, targetPort: metrics}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "conclave.metadata" (dict "root" . "annotations" .Values.service.annotations) | nindent 2 }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.clusterIP }}
  clusterIP: {{ quote . }}
  {{- end }}
  selector:
    {{- include "conclave.selector" (list . "member") | nindent 4 }}
  ports:
  - {name: client, port: 2379, targetPort: client}
