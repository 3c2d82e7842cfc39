{{/* The names, labels and addresses that the templates share. */}}

{{- define "conclave.name" -}}
{{ .Values.nameOverride | default .Chart.Name | trunc 63 | trimSuffix "-" }}
{{- end }}

{{/* A StatefulSet with a name of over 52 characters cannot label its pods. */}}
{{- define "conclave.fullname" -}}
{{- $name := include "conclave.name" . }}
{{- $joined := contains $name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $name) }}
{{- $full := .Values.fullnameOverride | default $joined | replace "." "-" | trunc 52 | trimSuffix "-" }}
{{- if regexMatch "^[0-9]" $full }}
  {{- fail "The name of a Service must begin with a letter. Choose another release name, or set fullnameOverride." }}
{{- end }}
{{- $full }}
{{- end }}

{{/* The headless Service's DNS name. Each member has its pod's name below it. */}}
{{- define "conclave.domain" -}}
{{ include "conclave.fullname" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "conclave.clientScheme" -}}
{{ .Values.tls.client.enabled | ternary "https" "http" }}
{{- end }}

{{- define "conclave.image" -}}
{{ .Values.image.repository }}
{{- with .Values.image.digest }}@{{ . }}{{ else }}:{{ .Values.image.tag | default .Chart.AppVersion }}{{ end }}
{{- end }}

{{- define "conclave.serviceAccount" -}}
{{ .Values.serviceAccount.name | default (.Values.serviceAccount.create | ternary (include "conclave.fullname" .) "default") }}
{{- end }}

{{- define "conclave.rootSecret" -}}
{{ .Values.auth.existingSecret | default (printf "%s-root" (include "conclave.fullname" .)) }}
{{- end }}

{{/* Takes (list $ "peer") or (list $ "client"). */}}
{{- define "conclave.tlsSecret" -}}
{{- $ := first . }}
{{- (get $.Values.tls (last .)).existingSecret | default (printf "%s-%s-tls" (include "conclave.fullname" $) (last .)) }}
{{- end }}

{{/* Identifies what a release restores, or is empty. */}}
{{- define "conclave.restoreId" -}}
{{ if .Values.restore.location }}{{ pick .Values.restore "location" "to" "timeline" | toJson | sha256sum | trunc 16 }}{{ end }}
{{- end }}

{{/* The alert rules need one job for each cluster, with a name that starts with "conclave". */}}
{{- define "conclave.job" -}}
conclave/{{ .Release.Namespace }}/{{ include "conclave.fullname" . }}
{{- end }}

{{/* This and the next two take (list $ COMPONENT). */}}
{{- define "conclave.selector" -}}
{{- $ := first . -}}
app.kubernetes.io/name: {{ include "conclave.name" $ | quote }}
app.kubernetes.io/instance: {{ $.Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "conclave.labels" -}}
{{- $ := first . }}
{{- $own := dict "helm.sh/chart" (printf "%s-%s" $.Chart.Name $.Chart.Version | replace "+" "_" | trunc 63)
    "app.kubernetes.io/version" $.Chart.AppVersion "app.kubernetes.io/managed-by" $.Release.Service }}
{{- merge (include "conclave.selector" . | fromYaml) $own ($.Values.commonLabels | default dict) | toYaml }}
{{- end }}

{{/* Without the chart's version, which would restart the pods for nothing. */}}
{{- define "conclave.podLabels" -}}
{{- $ := first . }}
{{- $values := eq (last .) "proxy" | ternary $.Values.proxy $.Values }}
{{- merge (include "conclave.selector" . | fromYaml) ($values.podLabels | default dict) ($.Values.commonLabels | default dict) | toYaml }}
{{- end }}

{{/* Takes (dict "root" $), and optionally "suffix", "component", "labels" and "annotations". */}}
{{- define "conclave.metadata" -}}
name: {{ include "conclave.fullname" .root }}{{ with .suffix }}-{{ . }}{{ end }}
namespace: {{ .root.Release.Namespace | quote }}
labels:
  {{- $own := include "conclave.labels" (list .root (.component | default "member")) | fromYaml }}
  {{- merge $own (.labels | default dict) | toYaml | nindent 2 }}
{{- with merge (dict) (.annotations | default dict) (.root.Values.commonAnnotations | default dict) }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
