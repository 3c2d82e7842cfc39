{{/*
What the release has now, and what may follow from it.

The ConfigMap NAME-members has a record of the last installation or upgrade, which the next one looks up. Helm
cannot look anything up under `helm template`, which is how Argo CD renders. Nothing that must stay the same is made
up then: the values have to name all Secrets and the end of the bootstrap.
*/}}

{{/*
Takes the root and the name of a template, which it evaluates only once. All files then see the same state and time,
because they share .Release.
*/}}
{{- define "conclave.cached" -}}
{{- $root := first . }}
{{- $key := printf "%s %s" (last .) (include "conclave.fullname" $root) }}
{{- if not (hasKey $root.Release $key) }}
  {{- $_ := set $root.Release $key (include (last .) $root) }}
{{- end }}
{{- get $root.Release $key }}
{{- end }}

{{- define "conclave.found" }}{{ include "conclave.cached" (list . "conclave.lookUp") }}{{ end }}
{{- define "conclave.record" }}{{ include "conclave.cached" (list . "conclave.decide") }}{{ end }}

{{/*
Returns, as JSON:
  online  whether lookups work
  claims  the names of the members' existing volume claims
  last    the record, on an upgrade
  isNew   whether this is an installation that finds no volume
  until   the end of the permission in the ConfigMap NAME-bootstrap
  isOpen  whether there is one that no member has marked as used
  times   the times that this ConfigMap knows, as in the record
*/}}
{{- define "conclave.lookUp" -}}
{{- $name := include "conclave.fullname" . }}
{{- $listing := lookup "v1" "PersistentVolumeClaim" .Release.Namespace "" }}
{{- $found := dict "online" (not (empty $listing)) "claims" list "last" dict }}
{{- range $listing.items }}
  {{- if regexMatch (printf "^data-%s-[0-9]+$" $name) .metadata.name }}
    {{- $_ := set $found "claims" (append $found.claims .metadata.name) }}
  {{- end }}
{{- end }}
{{- if and $found.online .Release.IsUpgrade }}
  {{- $record := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-members" $name) | dig "data" "record.json" "" }}
  {{- if not $record }}
    {{- fail (printf "The ConfigMap %s-members does not exist. If you have changed nameOverride or fullnameOverride, set it back, because the members' names cannot change. If it was deleted, %s" $name (include "conclave.recreate" .)) }}
  {{- end }}
  {{- $_ := set $found "last" (fromJson $record) }}
{{- end }}
{{- $permission := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-bootstrap" $name) | dig "data" dict }}
{{- $until := get $permission "until" }}
{{- $_ := set $found "until" $until }}
{{- $_ := set $found "isOpen" (and (ne $until "") (empty (get $permission (print "used-" (regexReplaceAll "[^0-9]" $until ""))))) }}
{{- $_ := set $found "times" (append (get $permission "times" | default "[]" | fromJsonArray) $until | compact | uniq) }}
{{- set $found "isNew" (and .Release.IsInstall (empty $found.claims)) | toJson }}
{{- end }}

{{- define "conclave.recreate" -}}
`helm rollback --namespace {{ .Release.Namespace }} {{ .Release.Name }} {{ max 1 (sub .Release.Revision 1) }}` creates it again. If `helm history` shows that revision as failed, use the deployed one.
{{- end }}

{{/*
Returns the new record as JSON, or refuses the change:
  size            the number of listed members, which is the last value of replicas other than 0
  bootstrapUntil  the server's setting, or empty
  once            bootstrap.once
  times           the ends of all permissions that were asked for, each of which acts only once. The ConfigMap
                  NAME-bootstrap has them too, because a rollback returns to an earlier record
  generation      the highest tls.generation so far
  restore         conclave.restoreId
  hasServed       whether an upgrade has ever found a ready member
  backupLocation  backup.location, while backup.enabled
  protections     the values that are set and must not lapse
  pod             a checksum of the pod template
  fixed, volume   the values that cannot change
*/}}
{{- define "conclave.decide" -}}
{{- $found := include "conclave.found" . | fromJson }}
{{- $last := $found.last }}
{{- $replicas := int .Values.replicas }}
{{- $size := $replicas | default (int $last.size) }}
{{- if not $size }}
  {{- fail "replicas=0 keeps the list of members, so it needs an upgrade that can look that list up. Install with at least one replica. With `helm template` or Argo CD, stop the members with `kubectl scale`." }}
{{- end }}
{{- if le (mul 2 $size) (int $last.size) }}
  {{- fail (printf "replicas=%d would leave no majority of the %d members running. Choose at least %d, and wait until the others have left the member list before the next step. replicas=0 stops all members and keeps the data." $size (int $last.size) (add1 (div $last.size 2))) }}
{{- end }}

{{- $fixed := dict "nameOverride" (include "conclave.name" .) "clusterDomain" .Values.clusterDomain "auth.enabled" .Values.auth.enabled }}
{{- range $key, $was := $last.fixed }}
  {{- if ne $was (get $fixed $key) }}
    {{- fail (printf "%s cannot change after the installation. Repeat the upgrade with --set %s=%v. See docs/reference/chart-values.md#values-that-cannot-change." $key $key $was) }}
  {{- end }}
{{- end }}
{{- $volume := dict }}
{{- range $key, $value := .Values.persistence }}
  {{- if $value }}{{ $_ := set $volume $key $value }}{{ end }}
{{- end }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "conclave.fullname" .) }}
{{- if and $last $set (ne (toJson $volume) (toJson $last.volume)) }}
  {{- fail (printf "persistence cannot change while the StatefulSet exists. Repeat the upgrade with its earlier values, %s, or see docs/reference/chart-values.md#values-that-cannot-change." (toJson $last.volume)) }}
{{- end }}

{{- /* The StatefulSet would restart a remaining member while the others are gone, but still count for the quorum. */}}
{{- $pod := include "conclave.memberPod" . | sha256sum }}
{{- if and (lt $size (int $last.size)) (ne $pod $last.pod) }}
  {{- fail "This upgrade would remove members and restart the others at once, which can cost the quorum. Change replicas alone, with --reuse-values and the installed chart, and the rest in another upgrade." }}
{{- end }}

{{- /* These are null by default, which tells an omission from an explicit false or "". */}}
{{- $protections := list }}
{{- range $key, $value := dict "auth.existingSecret" .Values.auth.existingSecret "networkPolicy.enabled" .Values.networkPolicy.enabled
    "tls.peer.existingSecret" .Values.tls.peer.existingSecret "tls.client.existingSecret" .Values.tls.client.existingSecret
    "tls.client.requireCertificates" .Values.tls.client.requireCertificates }}
  {{- if $value }}
    {{- $protections = append $protections $key }}
  {{- else if and (kindIs "invalid" $value) (has $key ($last.protections | default list)) }}
    {{- fail (printf "This upgrade lacks %s, which the release has. Add --reuse-values, or your values file. To do without it, also add --set %s=%s" $key $key (hasSuffix "Secret" $key | ternary `""` "false")) }}
  {{- end }}
{{- end }}

{{- if and $last.backupLocation (not .Values.backup.enabled) (ne .Values.backup.location $last.backupLocation) }}
  {{- fail (printf "This upgrade lacks the backup values, so it would end the backups. Add --reuse-values, or your values file. To end them, set backup.enabled=false and keep backup.location=%s." $last.backupLocation) }}
{{- end }}

{{- /* Members that have data ignore a restore, which must not look like a success. */}}
{{- $restore := include "conclave.restoreId" . }}
{{- $isServing := dig "status" "readyReplicas" 0 $set | empty | not }}
{{- $hasServed := or $last.hasServed $isServing | empty | not }}
{{- if and $restore .Release.IsInstall $found.claims }}
  {{- fail (printf "A restore needs empty volumes, but the claims data-%s-N exist. If they are from a restore that failed, delete them, as docs/kubernetes.md#uninstall shows. If they have a cluster's data, remove restore.location to use it, or restore under another release name." (include "conclave.fullname" .)) }}
{{- else if and $last.restore (not $restore) (not $hasServed) }}
  {{- fail "This upgrade lacks the values of a restore that may not have succeeded yet, so the cluster could start empty. Add --reuse-values. To give up the restore, uninstall the release and delete its data. See docs/kubernetes.md#restore." }}
{{- else if and $restore $last (ne $restore $last.restore) (or $hasServed (not $last.restore)) }}
  {{- fail "Only a new release can be restored. An upgrade can only correct the values of a restore that has not succeeded yet. See docs/kubernetes.md#restore." }}
{{- end }}

{{- /*
The members create a cluster only if all listed ones are empty, so they cannot know of data on an unlisted volume.
Hence there is no bootstrap after a change of the list. Neither does an empty cluster take the place of one that an
installation expects on existing claims, or of one that has served. A permission that is given while a member is ready
could only create a second cluster.
*/}}
{{- $requested := .Values.bootstrap.until }}
{{- $once := dig "once" true .Values.bootstrap }}
{{- $until := "" }}
{{- /* An earlier chart has recorded only the last value. */}}
{{- $times := concat $found.times ($last.times | default list) (compact (list $last.requestedUntil)) | uniq }}
{{- if and $requested (not (has $requested $times)) }}
  {{- $times = append $times $requested }}
  {{- if (mustToDate "2006-01-02T15:04:05Z07:00" $requested).After (now | dateModify "24h") }}
    {{- fail "bootstrap.until is more than 24 hours away. Until that time, members that have all lost their volumes would start an empty cluster, so choose a time within the next hours." }}
  {{- end }}
  {{- $until = $isServing | ternary "" $requested }}
{{- else if not $found.online }}
  {{- fail "Helm cannot look up the release here, as with `helm template` or Argo CD, so the values must have bootstrap.until and name existing Secrets. See docs/kubernetes.md#gitops. For a preview, use --dry-run=server." }}
{{- else if $found.isNew }}
  {{- $until = dateInZone "2006-01-02T15:04:05Z" (now | dateModify "1h") "UTC" }}
  {{- $times = append $times $until | uniq }}
{{- else if and $last (eq $replicas (int $last.size)) (not $isServing) (or (not $hasServed) (and $requested (eq $restore $last.restore))) }}
  {{- /*
  A permission is in the ConfigMap exactly if it was given with bootstrap.once. A used one serves only the disk that
  has marked it, which may have to repeat a restore.
  */}}
  {{- $isInConfigMap := and $last.once (eq $found.until $last.bootstrapUntil) }}
  {{- if or (and $isInConfigMap (or $once $found.isOpen)) (not (or $last.once $once)) }}
    {{- $until = $last.bootstrapUntil }}
  {{- end }}
{{- end }}

{{- dict "size" $size "bootstrapUntil" $until "once" $once "times" $times
    "generation" (max .Values.tls.generation ($last.generation | default 0)) "restore" $restore
    "hasServed" $hasServed "backupLocation" (.Values.backup.enabled | ternary .Values.backup.location "")
    "protections" $protections "pod" $pod "fixed" $fixed "volume" $volume | toJson }}
{{- end }}
