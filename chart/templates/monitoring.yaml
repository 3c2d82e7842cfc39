{{- with .Values.metrics.serviceMonitor }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "conclave.metadata" (dict "root" $ "labels" .labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "conclave.selector" (list $ "member") | nindent 6 }}
  endpoints:
  - port: metrics
    interval: {{ .interval }}
    relabelings:
    - {action: replace, targetLabel: job, replacement: {{ include "conclave.job" $ | quote }}}
    # A pod's address changes at each restart, which would hide a fault that keeps coming back.
    - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- end }}
{{- with .Values.metrics.prometheusRule }}
{{- if .enabled }}
{{- if not $.Values.metrics.serviceMonitor.enabled }}
  {{- fail "metrics.prometheusRule needs metrics.serviceMonitor.enabled, because the rules select its job." }}
{{- end }}
{{- /* The rules are limited to this release, or two releases would raise each alert twice. The advice is adapted to pods. */}}
{{- $rules := $.Files.Get "files/alerts.yml" | replace `job=~"conclave.*"` (printf "job=%q" (include "conclave.job" $)) }}
{{- $rules = regexReplaceAll "See `journalctl -u conclave-archive`.*" $rules "See `kubectl logs POD -c archive`." }}
{{- $rules = regexReplaceAll "See `(systemctl|journalctl) .*" $rules "See `kubectl describe pod POD` and `kubectl logs POD`." }}
{{- $rules = regexReplaceAll "description: .*`conclave backup --to .*" $rules "description: Check the release's `backup` values, and that its rollout has finished." }}
{{- $rules = regexReplaceAll "description: Give the member an SSD .*" $rules "description: Replace the member, with a faster storage class." }}
{{- $rules = $rules | replace `"No quorum" in emergencies.md` `"Loss of the quorum" in kubernetes.md` }}
{{- $rules = $rules | replace "on that host" "in that pod" | replace "on both hosts" "on both nodes" | replace "Raise LimitNOFILE" "Raise the container runtime's limit" }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "conclave.metadata" (dict "root" $ "labels" .labels) | nindent 2 }}
spec:
  {{- fromYaml $rules | toYaml | nindent 2 }}
  {{- with int $.Values.replicas }}
  {{- /* A pod without an address is no target, so the rules above would not miss it. */}}
  {{- $job := include "conclave.job" $ }}
  - name: conclave-pods
    rules:
    - alert: ConclavePodMissing
      expr: (count(up{job={{ quote $job }}}) or vector(0)) < {{ . }}
      for: 5m
      labels: {severity: warning, job: {{ quote $job }}}
      annotations:
        summary: {{ $job }} has fewer than {{ . }} pods with an address
        description: See `kubectl get pods` and `kubectl describe pod POD`.
    - alert: ConclaveTooFewPods
      expr: (sum(up{job={{ quote $job }}}) or vector(0)) <= {{ div . 2 }}
      for: 3m
      labels: {severity: critical, job: {{ quote $job }}}
      annotations:
        summary: {{ $job }} has no majority of its {{ . }} pods running
        description: See `kubectl get pods` and `kubectl describe pod POD`.
  {{- end }}
{{- end }}
{{- end }}
