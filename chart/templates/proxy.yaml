{{- /*
A proxy on every node, and a Service that leads only to the node's own. The proxies use the members' client port, so
no node gets a peer's key, and find the members by one DNS name, so that scaling restarts none.
*/}}
{{- with .Values.proxy }}
{{- if .enabled }}
{{- $metadata := include "conclave.metadata" (dict "root" $ "suffix" "proxy" "component" "proxy") }}
{{- $selector := include "conclave.selector" (list $ "proxy") | fromYaml }}
{{- $tls := $.Values.tls.client }}
{{- $own := dict "proxy" "on" "data-dir" "/tmp/data" "runtime-dir" "/tmp"
    "listen-client-urls" "http://0.0.0.0:2379" "listen-metrics-urls" "http://0.0.0.0:2381"
    "proxy-endpoints" (printf "%s://%s:2379" (include "conclave.clientScheme" $) (include "conclave.domain" $)) }}
{{- if $tls.enabled }}
  {{- $_ := set $own "peer-trusted-ca-file" "/etc/conclave-tls/ca.crt" }}
{{- end }}
{{- /* A client without labels or with the range /0 stands for whole namespaces or for all addresses, as the default does. */}}
{{- $clientsAreNamed := $.Values.networkPolicy.enabled }}
{{- range $.Values.networkPolicy.clients }}
  {{- $cidr := dig "ipBlock" "cidr" "/0" . }}
  {{- $labels := list }}
  {{- range compact (list .podSelector .namespaceSelector) }}
    {{- $labels = append $labels (or .matchLabels .matchExpressions) }}
  {{- end }}
  {{- if and (hasSuffix "/0" $cidr) (not (compact $labels)) }}{{ $clientsAreNamed = false }}{{ end }}
{{- end }}
{{- if ne (empty $tls.requireCertificates) (empty .existingSecret) }}
  {{- fail "The proxies need proxy.existingSecret with tls.client.requireCertificates, and only then." }}
{{- else if and .existingSecret (not (or $.Values.auth.enabled $clientsAreNamed)) }}
  {{- fail "The proxies ask for no certificate, so they would open the cluster despite tls.client.requireCertificates. Set auth.enabled, or set networkPolicy.enabled and select each of networkPolicy.clients by labels or addresses." }}
{{- else if .existingSecret }}
  {{- $_ := merge $own (dict "peer-cert-file" "/etc/conclave-tls/tls.crt" "peer-key-file" "/etc/conclave-tls/tls.key") }}
{{- end }}
{{- range $key, $_ := .config }}
  {{- if or (include "conclave.isOwned" $key) (hasKey $own $key) }}
    {{- fail (printf "proxy.config.%s is not allowed, because the chart manages that setting." $key) }}
  {{- end }}
{{- end }}
{{- if .readOnly }}
  {{- $_ := set $own "proxy" "readonly" }}
{{- end }}
{{- $settings := print (include "conclave.lines" $own | trim) (include "conclave.lines" .config) }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- $metadata | nindent 2 }}
data:
  conclave.yml: |
    {{- $settings | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- $metadata | nindent 2 }}
spec:
  internalTrafficPolicy: Local
  selector: {{ toJson $selector }}
  ports:
  - {name: client, port: 2379, targetPort: client}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  {{- $metadata | nindent 2 }}
spec:
  selector:
    matchLabels: {{ toJson $selector }}
  # A node's clients have no other proxy, so the new one starts before the old one stops.
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  template:
    metadata:
      labels:
        {{- include "conclave.podLabels" (list $ "proxy") | nindent 8 }}
      annotations:
        {{- merge (dict "checksum/settings" (sha256sum $settings)) (.podAnnotations | default dict) | toYaml | nindent 8 }}
    spec:
      {{- include "conclave.pod" (list $ .) | nindent 6 }}
      containers:
      - name: proxy
        {{- include "conclave.container" $ | nindent 8 }}
        command: [conclave]
        env:
        - {name: CONCLAVE_CONTAINER, value: proxy}
        - {name: CONCLAVE_CONFIG_FILE, value: /etc/conclave/conclave.yml}
        ports:
        - {name: client, containerPort: 2379}
        - {name: metrics, containerPort: 2381}
        # Without a quorum, the proxy still serves serializable reads and tells clients what is wrong.
        readinessProbe: {httpGet: {path: /proxy/metrics, port: metrics}, periodSeconds: 5, timeoutSeconds: 5}
        livenessProbe: {httpGet: {path: /proxy/metrics, port: metrics}, timeoutSeconds: 10, failureThreshold: 12}
        resources: {{ toJson .resources }}
        volumeMounts:
        - {name: config, mountPath: /etc/conclave, readOnly: true}
        - {name: tmp, mountPath: /tmp}
        {{- if $tls.enabled }}
        - {name: tls, mountPath: /etc/conclave-tls, readOnly: true}
        {{- end }}
      volumes:
      - {name: config, configMap: {name: {{ include "conclave.fullname" $ }}-proxy}}
      - {name: tmp, emptyDir: {medium: Memory}}
      {{- if .existingSecret }}
      - {name: tls, secret: {secretName: {{ quote .existingSecret }}, defaultMode: 288}}
      {{- else if $tls.enabled }}
      - {name: tls, secret: {secretName: {{ include "conclave.tlsSecret" (list $ "client") | quote }}, items: [{key: ca.crt, path: ca.crt}]}}
      {{- end }}
{{- end }}
{{- end }}
