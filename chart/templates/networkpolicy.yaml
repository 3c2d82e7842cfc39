{{- if .Values.networkPolicy.enabled }}
{{- $members := dict "podSelector" (dict "matchLabels" (include "conclave.selector" (list . "member") | fromYaml)) }}
{{- $proxies := dict "podSelector" (dict "matchLabels" (include "conclave.selector" (list . "proxy") | fromYaml)) }}
{{- $policies := dict "member" $members }}
{{- if .Values.proxy.enabled }}{{ $_ := set $policies "proxy" $proxies }}{{ end }}
{{- range $component, $pods := $policies }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "conclave.metadata" (dict "root" $ "component" $component "suffix" $component) | nindent 2 }}
spec:
  {{- toYaml $pods | nindent 2 }}
  policyTypes: [Ingress]
  ingress:
  {{- if eq $component "member" }}
  - ports: [{port: 2379}, {port: 2380}, {port: 2381}]
    from: {{ list $members | toJson }}
  - ports: [{port: 2379}]
    from: {{ list $proxies | toJson }}
  {{- end }}
  {{- /* A rule with an empty list would admit everybody. */}}
  {{- with $.Values.networkPolicy.clients }}
  - ports: [{port: 2379}]
    from: {{ toJson . }}
  {{- end }}
  {{- with $.Values.networkPolicy.scrapers }}
  - ports: [{port: 2381}]
    from: {{ toJson . }}
  {{- end }}
{{- end }}
{{- end }}
