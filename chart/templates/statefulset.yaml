{{- $selector := include "conclave.selector" (list . "member") | fromYaml }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "conclave.metadata" (dict "root" .) | nindent 2 }}
spec:
  serviceName: {{ include "conclave.fullname" . }}-headless
  replicas: {{ int .Values.replicas }}
  # No member is ready without a quorum, so none may wait for another to be ready.
  podManagementPolicy: Parallel
  minReadySeconds: {{ int .Values.minReadySeconds }}
  selector:
    matchLabels: {{ toJson $selector }}
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    {{- with .Values.persistence }}
    metadata:
      name: data
      {{- range $key, $value := pick . "labels" "annotations" }}
      {{- if $value }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
    spec:
      accessModes: {{ toJson .accessModes }}
      resources: {requests: {storage: {{ quote .size }}}}
      {{- with .storageClass }}
      storageClassName: {{ eq . "-" | ternary "" . | quote }}
      {{- end }}
    {{- end }}
  template:
    {{- include "conclave.memberPod" . | nindent 4 }}
