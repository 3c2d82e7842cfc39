{{- /*
The Secrets that the values do not name. An existing one is rendered as it is, and all of them outlive the release, as
the volumes do. Peers and clients have different CAs, so that no client's certificate is a peer's. The CAs' keys are in
Secrets that no pod mounts. The clients' CA certificate is also in a ConfigMap, so that applications need no Secret for it.
*/}}
{{- /* Its refusals come first, because the advice below is wrong for an upgrade that has only lost its values. */}}
{{- $_ := include "conclave.record" . }}
{{- $found := include "conclave.found" . | fromJson }}
{{- $name := include "conclave.fullname" . }}
{{- $offline := "Helm cannot look up existing Secrets here, as with `helm template` or Argo CD, so each run would make new ones. Set %s. See docs/kubernetes.md#gitops. For a preview, use --dry-run=server." }}
{{- $secrets := dict }}

{{- if and .Values.auth.enabled (not .Values.auth.existingSecret) }}
  {{- $password := lookup "v1" "Secret" .Release.Namespace (printf "%s-root" $name) | dig "data" "password" "" }}
  {{- if not $found.online }}
    {{- fail (printf $offline "auth.existingSecret") }}
  {{- else if and (not $password) .Release.IsUpgrade }}
    {{- fail (printf "The Secret %s-root does not exist, and the members would not accept a new password. Set auth.existingSecret to a Secret with root's password. If it was deleted, %s" $name (include "conclave.recreate" .)) }}
  {{- else if and (not $password) (not $found.isNew) }}
    {{- fail (printf "The volumes data-%s-N of an earlier installation exist, but the Secret %s-root does not, and the members would not accept a new password. Set auth.existingSecret to a Secret with root's password. If that installation had logins off, they stay off until you run `conclavectl --admin auth enable` in a pod. See docs/kubernetes.md#uninstall." $name $name) }}
  {{- end }}
  {{- $_ := set $secrets "root" (dict "type" "Opaque" "data" (dict "password" ($password | default (randAlphaNum 32 | b64enc)))) }}
{{- end }}

{{- $domain := include "conclave.domain" . }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
{{- $hosts := dict "peer" (list (printf "*.%s" $domain)) }}
{{- if .Values.tls.client.enabled }}
  {{- $_ := set $hosts "client" (list (printf "*.%s" $domain) $domain $name $service (printf "%s.svc" $service)
      (printf "%s.svc.%s" $service .Values.clusterDomain) "localhost" | concat (.Values.tls.client.extraDnsNames | default list)) }}
{{- end }}
{{- $renews := and $found.last (gt (int .Values.tls.generation) (int $found.last.generation)) }}

{{- range $kind, $names := $hosts }}
{{- if not (get $.Values.tls $kind).existingSecret }}
  {{- $ca := (lookup "v1" "Secret" $.Release.Namespace (printf "%s-%s-ca" $name $kind)).data }}
  {{- $own := (lookup "v1" "Secret" $.Release.Namespace (printf "%s-%s-tls" $name $kind)).data }}
  {{- if not $found.online }}
    {{- fail (printf $offline (printf "tls.%s.existingSecret" $kind)) }}
  {{- else if and $own (not $ca) }}
    {{- $remedy := $.Release.IsUpgrade | ternary (include "conclave.recreate" $) (printf "Set tls.%s.existingSecret=%s-%s-tls to keep the certificate." $kind $name $kind) }}
    {{- fail (printf "The Secret %s-%s-ca does not exist, and nobody would trust a new CA. %s" $name $kind $remedy) }}
  {{- else if and $.Release.IsUpgrade (not $renews) (not $own) }}
    {{- fail (printf "The Secret %s-%s-tls does not exist. To generate it%s, add --set tls.generation=%d. If it was deleted, %s" $name $kind (empty $ca | ternary " with a new CA" "") (add1 $found.last.generation) (include "conclave.recreate" $)) }}
  {{- end }}
  {{- if not $ca }}
    {{- $made := genCA (printf "Conclave %s CA" $kind) 10950 }}
    {{- $ca = dict "tls.crt" (b64enc $made.Cert) "tls.key" (b64enc $made.Key) }}
  {{- end }}
  {{- if or $renews (not $own) }}
    {{- $addresses := eq $kind "client" | ternary (list "127.0.0.1" "::1") list }}
    {{- $made := buildCustomCert (get $ca "tls.crt") (get $ca "tls.key")
        | genSignedCert (printf "Conclave %s port" $kind) $addresses $names (int $.Values.tls.validityDays) }}
    {{- $own = dict "ca.crt" (get $ca "tls.crt") "tls.crt" (b64enc $made.Cert) "tls.key" (b64enc $made.Key) }}
  {{- end }}
  {{- $_ := set $secrets (printf "%s-ca" $kind) (dict "type" "kubernetes.io/tls" "data" $ca) }}
  {{- $_ := set $secrets (printf "%s-tls" $kind) (dict "type" "kubernetes.io/tls" "data" $own) }}
{{- end }}
{{- end }}

{{- with get $secrets "client-tls" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "conclave.metadata" (dict "root" $ "suffix" "ca") | nindent 2 }}
data:
  ca.crt: {{ get .data "ca.crt" | b64dec | quote }}
{{- end }}

{{- range $suffix, $secret := $secrets }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "conclave.metadata" (dict "root" $ "suffix" $suffix "annotations" (dict "helm.sh/resource-policy" "keep")) | nindent 2 }}
{{ toYaml $secret }}
{{- end }}
