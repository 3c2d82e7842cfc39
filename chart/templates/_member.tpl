{{/* The template of a member's pod. Nothing in it depends on the number of members. */}}

{{- define "conclave.memberPod" -}}
{{- $selector := include "conclave.selector" (list . "member") | fromYaml -}}
metadata:
  labels:
    {{- include "conclave.podLabels" (list . "member") | nindent 4 }}
  annotations:
    {{- $own := dict "checksum/settings" (include "conclave.settings" . | sha256sum) "kubectl.kubernetes.io/default-container" "member" }}
    {{- merge $own (.Values.podAnnotations | default dict) | toYaml | nindent 4 }}
spec:
  {{- include "conclave.pod" (list . (omit .Values "affinity")) | nindent 2 }}
  {{- $affinity := deepCopy (.Values.affinity | default dict) }}
  {{- if and (not $affinity.podAntiAffinity) (ne .Values.spread "none") }}
    {{- $node := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $selector) }}
    {{- $zone := merge (dict "topologyKey" "topology.kubernetes.io/zone") $node }}
    {{- $apart := dict "preferredDuringSchedulingIgnoredDuringExecution"
        (list (dict "weight" 100 "podAffinityTerm" $node) (dict "weight" 50 "podAffinityTerm" $zone)) }}
    {{- if eq .Values.spread "required" }}
      {{- $_ := set $apart "requiredDuringSchedulingIgnoredDuringExecution" (list $node) }}
    {{- end }}
    {{- $_ := set $affinity "podAntiAffinity" $apart }}
  {{- end }}
  {{- with $affinity }}
  affinity:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}

  {{- with .Values.restore }}
  {{- if .location }}
  initContainers:
  - name: restore
    {{- include "conclave.container" $ | nindent 4 }}
    command: [conclave, restore]
    args:
    - {{ quote .location }}
    {{- range $flag, $value := pick . "to" "timeline" }}
    {{- if $value }}
    - {{ printf "--%s=%v" $flag (kindIs "string" $value | ternary $value (int64 $value)) | quote }}
    {{- end }}
    {{- end }}
    {{- if .identitySecret }}
    {{- range .identityKeys }}
    - --identity=/etc/conclave-identity/{{ . }}
    {{- end }}
    {{- end }}
    {{- if .guessLeases }}
    - --guess-leases
    {{- end }}
    {{- if .allowOlderUsers }}
    - --allow-older-users
    {{- end }}
    env:
    {{- include "conclave.env" (list $ "restore") | nindent 4 }}
    {{- range .extraEnv | default $.Values.backup.extraEnv }}
    - {{ toJson . }}
    {{- end }}
    {{- with .existingSecret | default $.Values.backup.existingSecret }}
    envFrom:
    - secretRef: {name: {{ quote . }}, optional: true}
    {{- end }}
    resources: {{ toJson .resources }}
    volumeMounts:
    - {name: data, mountPath: /data, readOnly: true}
    - {name: restore, mountPath: /restore}
    - {name: scratch, mountPath: /var/tmp}
    {{- if .identitySecret }}
    - {name: identity, mountPath: /etc/conclave-identity, readOnly: true}
    {{- end }}
    {{- include "conclave.mounts" $ | nindent 4 }}
  {{- else if or .to .timeline }}
    {{- fail "restore.to and restore.timeline need restore.location. Without it, the cluster would start empty." }}
  {{- else if and $.Release.IsInstall (or (not (kindIs "bool" .location)) .identitySecret .existingSecret .extraEnv .guessLeases .allowOlderUsers) }}
    {{- fail "restore.location is empty, so the cluster would start empty. Name the location, or remove all values below restore." }}
  {{- end }}
  {{- end }}

  containers:
  - name: member
    {{- include "conclave.container" . | nindent 4 }}
    command: [conclave]
    env:
    {{- include "conclave.env" (list . "member") | nindent 4 }}
    ports:
    - {name: client, containerPort: 2379}
    - {name: peer, containerPort: 2380}
    - {name: metrics, containerPort: 2381}
    {{- range $key, $probe := pick .Values "startupProbe" "livenessProbe" "readinessProbe" }}
    {{- if $probe }}
    {{ $key }}: {{ toJson $probe }}
    {{- end }}
    {{- end }}
    resources: {{ toJson .Values.resources }}
    volumeMounts:
    - {name: data, mountPath: /data}
    - {name: run, mountPath: /run/conclave}
    - {name: tmp, mountPath: /tmp}
    {{- if dig "once" true .Values.bootstrap }}
    - {name: account, mountPath: /etc/conclave-account, readOnly: true}
    {{- end }}
    {{- if .Values.backup.enabled }}
    - {name: archive, mountPath: /var/lib/conclave_archive, readOnly: true}
    {{- end }}
    {{- if .Values.restore.location }}
    - {name: restore, mountPath: /restore}
    {{- end }}
    {{- include "conclave.mounts" . | nindent 4 }}

  {{- with .Values.backup }}
  {{- if .enabled }}
  {{- if and .encryptTo .noEncryption }}
    {{- fail "backup.encryptTo and backup.noEncryption contradict each other." }}
  {{- end }}
  - name: archive
    {{- include "conclave.container" $ | nindent 4 }}
    command: [conclave, backup, --serve]
    args:
    - {{ required "backup.enabled needs backup.location, such as s3://BUCKET/PREFIX." .location | printf "--to=%s" | quote }}
    {{- range .encryptTo }}
    - {{ printf "--encrypt-to=%s" . | quote }}
    {{- end }}
    {{- if .noEncryption }}
    - --no-encryption
    {{- else if not .encryptTo }}
      {{- fail "Backups need a key: set backup.encryptTo, as docs/kubernetes.md#backups shows. To store them unencrypted, as a release without a key has done so far, add --set backup.noEncryption=true." }}
    {{- end }}
    - --keep={{ int .keep }}
    - --interval={{ .interval }}
    - --compress={{ .compress }}
    - --archive={{ .archive }}
    {{- with get . "continue" }}
    - --continue={{ . }}
    {{- end }}
    env:
    {{- include "conclave.env" (list $ "archive") | nindent 4 }}
    {{- range .extraEnv }}
    - {{ toJson . }}
    {{- end }}
    {{- with .existingSecret }}
    # A missing Secret must fail the backups, and not keep the pod from becoming ready.
    envFrom:
    - secretRef: {name: {{ quote . }}, optional: true}
    {{- end }}
    resources: {{ toJson .resources }}
    volumeMounts:
    - {name: run, mountPath: /run/conclave}
    - {name: archive, mountPath: /var/lib/conclave_archive}
    # For the list of the backups that the member has seen, which must outlast the pod. The kubelet creates the
    # directory with the mode and the group of the volume, and the member's data stays out of reach.
    - {name: data, mountPath: /var/lib/conclave_volume, subPath: archive}
    - {name: archive-settings, mountPath: /var/lib/conclave_trust}
    - {name: scratch, mountPath: /var/tmp}
    {{- if $.Values.restore.location }}
    - {name: restore, mountPath: /restore, readOnly: true}
    {{- end }}
    {{- include "conclave.mounts" $ | nindent 4 }}
  {{- end }}
  {{- end }}

  volumes:
  - {name: config, configMap: {name: {{ include "conclave.fullname" . }}-members}}
  - {name: run, emptyDir: {medium: Memory}}
  - {name: tmp, emptyDir: {}}
  {{- if dig "once" true .Values.bootstrap }}
  - name: account
    projected:
      defaultMode: 288
      sources:
      - serviceAccountToken: {path: token}
      - configMap: {name: kube-root-ca.crt, optional: true}
  {{- end }}
  - {name: peer-tls, secret: {secretName: {{ include "conclave.tlsSecret" (list . "peer") | quote }}, defaultMode: 288}}
  {{- if .Values.tls.client.enabled }}
  - {name: client-tls, secret: {secretName: {{ include "conclave.tlsSecret" (list . "client") | quote }}, defaultMode: 288}}
  {{- end }}
  {{- if .Values.auth.enabled }}
  - name: root
    secret:
      secretName: {{ include "conclave.rootSecret" . | quote }}
      items: [{key: {{ .Values.auth.existingSecret | empty | ternary "password" .Values.auth.existingSecretKey | quote }}, path: password}]
      defaultMode: 288
  {{- end }}
  {{- if .Values.backup.enabled }}
  - {name: archive, emptyDir: {}}
  - {name: archive-settings, emptyDir: {medium: Memory}}
  {{- end }}
  {{- if or .Values.backup.enabled .Values.restore.location }}
  - {name: scratch, emptyDir: {}}
  {{- end }}
  {{- if .Values.restore.location }}
  - {name: restore, emptyDir: {}}
  {{- with .Values.restore.identitySecret }}
  - {name: identity, secret: {secretName: {{ quote . }}, optional: true, defaultMode: 288}}
  {{- end }}
  {{- end }}
  {{- range .Values.extraVolumes }}
  - {{ toJson . }}
  {{- end }}
{{- end }}
