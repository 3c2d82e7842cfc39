{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- $metadata := include "conclave.metadata" (dict "root" . "annotations" .Values.serviceAccount.annotations) | fromYaml }}
  {{- set $metadata "name" (include "conclave.serviceAccount" .) | toYaml | nindent 2 }}
automountServiceAccountToken: false
{{- end }}
