# Alert rules for Prometheus. Each cluster is one job whose name starts with "conclave"; see README.md.
#
# One good scrape resets `for`. So the rules on availability also hold while a fault keeps coming back: it has taken
# a share of a window, and has begun or ended more than twice in it, which a single restart does not.
groups:
- name: conclave
  rules:
  - alert: ConclaveMemberDown
    expr: >-
      up{job=~"conclave.*"} == 0
      or avg_over_time(up{job=~"conclave.*"}[10m]) < 0.7 and changes(up{job=~"conclave.*"}[10m]) > 2
    for: 3m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} does not answer"
      description: See `systemctl status conclave` on that host.
  - alert: ConclaveNoQuorum
    expr: >-
      sum by (job) (up{job=~"conclave.*"}) <= count by (job) (up{job=~"conclave.*"}) / 2
      or avg_over_time((sum by (job) (up{job=~"conclave.*"}) > bool count by (job) (up{job=~"conclave.*"}) / 2)[5m:15s]) < 0.5
      and changes((sum by (job) (up{job=~"conclave.*"}) > bool count by (job) (up{job=~"conclave.*"}) / 2)[5m:15s]) > 2
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.job }} has no majority of running members"
      description: Start the members. If a majority is lost for good, `conclave rescue` on a survivor keeps more than a restore; see "No quorum" in emergencies.md.
  - alert: ConclaveNoLeader
    expr: >-
      etcd_server_has_leader{job=~"conclave.*"} == 0
      or avg_over_time(etcd_server_has_leader{job=~"conclave.*"}[5m]) < 0.5
      and changes(etcd_server_has_leader{job=~"conclave.*"}[5m]) > 2
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.instance }} has no leader"
      description: Run `conclave doctor` on that host. Start the other members, and check the peer ports between them.
  - alert: ConclaveMemberUnhealthy
    expr: >-
      sum by (job, instance)
      (conclave_member_state{job=~"conclave.*",state!~"serving|learner|slow|leaving|disk-full"}) > 0
      or avg_over_time(sum by (job, instance)
      (conclave_member_state{job=~"conclave.*",state!~"serving|learner|slow|leaving|disk-full"})[10m:15s]) > 0.3
      and changes(sum by (job, instance)
      (conclave_member_state{job=~"conclave.*",state!~"serving|learner|slow|leaving|disk-full"})[10m:15s]) > 2
    for: 3m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} responds, but cannot serve"
      description: Its /health has the reason. Run `conclave doctor` on that host.
  # Counts the minutes in which a newer process appeared. changes() would also count the jitter of a start time, and
  # scrapes that reach different gatewayds.
  - alert: ConclaveDaemonRestarts
    expr: >-
      count_over_time((
      max_over_time(conclave_raftd_process_start_time_seconds{job=~"conclave.*"}[15m])
      - max_over_time(conclave_raftd_process_start_time_seconds{job=~"conclave.*"}[15m] offset 1m) > 1
      or max_over_time(conclave_stored_process_start_time_seconds{job=~"conclave.*"}[15m])
      - max_over_time(conclave_stored_process_start_time_seconds{job=~"conclave.*"}[15m] offset 1m) > 1
      or max_over_time(conclave_gatewayd_process_start_time_seconds{job=~"conclave.*"}[15m])
      - max_over_time(conclave_gatewayd_process_start_time_seconds{job=~"conclave.*"}[15m] offset 1m) > 1
      )[15m:1m]) > 4
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} has a daemon that restarts again and again"
      description: See `journalctl -u conclave -p warning` on that host.
  - alert: ConclaveAlarm
    expr: conclave_alarms{job=~"conclave.*"} > 0
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.instance }} has the alarm {{ $labels.type }} and refuses writes"
      description: >-
        {{ if eq $labels.type "NOSPACE" -}}
        Raise quota-backend-bytes, or delete keys that you do not need; `conclavectl top` shows the largest prefixes.
        See "Space quota exceeded" in emergencies.md.
        {{- else -}}
        Start any missing members, and replace none yet, because one of them may have the right data. See "Data differs" in emergencies.md.
        {{- end }}
  - alert: ConclaveAuditLogRefuses
    expr: >-
      conclave_audit_refusing{job=~"conclave.*"} == 1
      or on (job, instance) increase(conclave_limit_hits_total{job=~"conclave.*",limit="audit-log"}[5m]) > 0
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.instance }} refuses writes and logins that its audit log cannot record"
      description: Check the disk of the audit log. The member's log has the cause.
  - alert: ConclaveLeaderChanges
    expr: increase(etcd_server_leader_changes_seen_total{job=~"conclave.*"}[15m]) > 4
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} sees frequent elections"
      description: Run `conclave doctor`, which checks the disks' sync times and the round trips.
  - alert: ConclaveProposalsFail
    expr: rate(etcd_server_proposals_failed_total{job=~"conclave.*"}[5m]) > 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} has failing writes"
      description: Run `conclave doctor`. If it finds nothing, `conclavectl top` shows which clients cause the load.
  - alert: ConclaveSlowDisk
    expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~"conclave.*"}[5m])) > 0.1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} takes over 100 ms to sync its log"
      description: Give the member an SSD of its own; see "Move the data to another disk" in operations.md.
  - alert: ConclaveSlowPeer
    expr: >-
      histogram_quantile(0.9, rate(etcd_network_peer_round_trip_time_seconds_bucket{job=~"conclave.*"}[5m]))
      > ignoring (To) group_left conclave_raftd_heartbeat_interval_seconds{job=~"conclave.*"}
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} has round trips above the heartbeat interval"
      description: Check the network, or raise heartbeat-interval and election-timeout.
  - alert: ConclaveQuotaNearlyUsed
    expr: >-
      etcd_mvcc_db_total_size_in_use_in_bytes{job=~"conclave.*"}
      / (etcd_server_quota_backend_bytes{job=~"conclave.*"} > 0) > 0.8
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} uses over 80% of its quota"
      description: Raise quota-backend-bytes, or delete keys that you do not need; `conclavectl top` shows the largest prefixes. A compaction frees space too, but discards history.
  - alert: ConclaveDiskNearlyFull
    expr: conclave_raftd_disk_free_bytes{job=~"conclave.*"} < 2^30
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.instance }} has less than 1 GiB of free disk"
      description: Run `conclave clean` there, or enlarge the disk, but delete nothing in the data directory by hand. See "Full disk" in emergencies.md.
  - alert: ConclaveKeptKeyspace
    expr: conclave_stored_kept_keyspaces{job=~"conclave.*"} > 0 or conclave_raftd_kept_entry_files{job=~"conclave.*"} > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} keeps a copy of a former keyspace, or replaced entries"
      description: Run `conclave clean` there, and delete the data that it lists, unless removed members have run with old data, disks were rolled back, or the members have differed.
  - alert: ConclaveUnconfirmedKeyspace
    expr: conclave_raftd_keyspace_unconfirmed{job=~"conclave.*"} > 0
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} has received a keyspace that is still unconfirmed"
      description: Start or upgrade the members that the comparison waits for, which the logs name. Remove one only if it is lost for good.
  - alert: ConclaveFileLimit
    expr: process_open_fds{job=~"conclave.*"} / process_max_fds{job=~"conclave.*"} > 0.8
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} uses over 80% of its file limit"
      description: Raise LimitNOFILE, or find the client that leaks connections.
  - alert: ConclaveCertificateEnds
    expr: >-
      (conclave_gateway_certificate_expiry_seconds{job=~"conclave.*"} - time() < 30 * 86400
      or conclave_raftd_certificate_expiry_seconds{job=~"conclave.*"} - time() < 30 * 86400)
      unless (conclave_certificate_managed{job=~"conclave.*"} == 1
      and conclave_gateway_certificate_expiry_seconds{job=~"conclave.*"} > time())
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} has a certificate that ends within 30 days"
      description: Run `conclave doctor`, which names the certificate and how to renew it. No restart is needed.
  - alert: ConclaveClockOffset
    expr: >-
      abs(conclave_gateway_time_seconds{job=~"conclave.*"}
      - timestamp(conclave_gateway_time_seconds{job=~"conclave.*"})) > 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} differs from Prometheus's clock by over 1 s"
      description: Run `timedatectl set-ntp true` on both hosts.
  - alert: ConclaveVersionsDiffer
    expr: count by (job) (count by (job, version) (conclave_version{job=~"conclave.*"})) > 1
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.job }} runs different releases"
      description: Finish the upgrade.
  - alert: ConclaveNoSpareLeft
    expr: >-
      max by (job) (conclave_raftd_spares{job=~"conclave.*"}) == 0
      and max by (job) (max_over_time(conclave_raftd_spares{job=~"conclave.*"}[1d])) > 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.job }} has lost or used its last standby"
      description: Start another standby.
  - alert: ConclaveSplit
    expr: count by (job) (count by (job, cluster_id, incarnation) (conclave_cluster_info{job=~"conclave.*"})) > 1
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.job }} has members of different clusters or incarnations"
      description: Run `conclave doctor`. Each side may have writes that the other lacks, so replace no member yet. See "A member belongs to another cluster" in emergencies.md.
  - alert: ConclaveBackupStale
    expr: abs(time() - max by (job) (conclave_backup_last_timestamp_seconds{job=~"conclave.*"})) > 36 * 3600
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.job }} has had no backup for 36 hours"
      description: See `journalctl -u conclave-backup` on the members.
  - alert: ConclaveOffsiteStale
    expr: >-
      abs(time() - max by (job) (conclave_offsite_backup_timestamp_seconds{job=~"conclave.*"}))
      > 1.5 * max by (job) (conclave_offsite_backup_interval_seconds{job=~"conclave.*"}) + 600
      or time() - max by (job) (conclave_offsite_archive_timestamp_seconds{job=~"conclave.*"}) > 300
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.job }} has no current off-host copy"
      description: See `journalctl -u conclave-archive` on the members.
  - alert: ConclaveOffsiteFails
    expr: conclave_offsite_failing_seconds{job=~"conclave.*"} > 60
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} cannot make off-host backups"
      description: See `journalctl -u conclave-archive` there.
  - alert: ConclaveArchiveGap
    expr: time() - max by (job) (conclave_offsite_gap_timestamp_seconds{job=~"conclave.*"} > 0) < 24 * 3600
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.job }} has a new gap in its archive"
      description: Run `conclave backup` to see what can be restored.
  - alert: ConclaveOffsiteStopped
    expr: >-
      (conclave_offsite_expected{job=~"conclave.*"} unless conclave_offsite_backup_timestamp_seconds{job=~"conclave.*"})
      and on (job) (conclave_offsite_expected{job=~"conclave.*"} == 1 or conclave_offsite_backup_timestamp_seconds{job=~"conclave.*"})
      unless etcd_server_is_learner{job=~"conclave.*"} == 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "Off-host backups do not run on {{ $labels.instance }}"
      description: Resume them with `conclave backup --to LOCATION`.
  - alert: ConclaveOffsiteLocationsDiffer
    expr: >-
      max by (job) (conclave_offsite_location_checksum{job=~"conclave.*"})
      != min by (job) (conclave_offsite_location_checksum{job=~"conclave.*"})
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "The members of {{ $labels.job }} have different locations for off-host backups"
      description: Run `conclave backup --to LOCATION` on each.
  # A member that cannot read the location reports an old rehearsal, so it does not count if another has a later
  # rehearsal, unless that lies in the future by the clock of Prometheus.
  - alert: ConclaveOffsiteNotRestorable
    expr: >-
      max by (job) (conclave_offsite_broken{job=~"conclave.*"} unless conclave_offsite_rehearsal_timestamp_seconds{job=~"conclave.*"}
      < on (job) group_left max by (job) (conclave_offsite_rehearsal_timestamp_seconds{job=~"conclave.*"} <= time() + 60)) == 1
      or max by (job) (conclave_offsite_restorable_last_revision{job=~"conclave.*"}) == 0
      or time() - max by (job) (conclave_offsite_rehearsal_timestamp_seconds{job=~"conclave.*"}) > 1800
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "No recent rehearsal could restore the newest state of {{ $labels.job }}"
      description: &restorable >-
        {{ $time := printf "conclave_offsite_rehearsal_timestamp_seconds{job='%s'}" $labels.job -}}
        {{ $newest := printf "unless %s < scalar(max(%s <= time() + 60))" $time $time -}}
        Run `conclave doctor`. The rehearsed range (0: none) is from revision
        {{ range printf "max(conclave_offsite_restorable_first_revision{job='%s'} %s)" $labels.job $newest | query }}{{ printf "%.0f" .Value }}{{ end }} at
        {{ range printf "max(conclave_offsite_restorable_first_timestamp_seconds{job='%s'} %s)" $labels.job $newest | query }}{{ humanizeTimestamp .Value }}{{ end }}
        to revision
        {{ range printf "min(conclave_offsite_restorable_last_revision{job='%s'} %s)" $labels.job $newest | query }}{{ printf "%.0f" .Value }}{{ end }} at
        {{ range printf "min(conclave_offsite_restorable_last_timestamp_seconds{job='%s'} %s)" $labels.job $newest | query }}{{ humanizeTimestamp .Value }}{{ end }}
        of timeline
        {{ range printf "max(conclave_offsite_timeline{job='%s'})" $labels.job | query }}{{ printf "%.0f" .Value }}{{ end }}.
  - alert: ConclaveOffsiteRival
    expr: max by (job) (conclave_offsite_rival_timeline{job=~"conclave.*"}) > 0
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: "Another cluster writes timeline {{ $value }} in the location of {{ $labels.job }}"
      description: *restorable
