# Alerts for Cresset hubs that Prometheus scrapes as the job "cresset".
groups:
  - name: cresset
    rules:
      - alert: CressetDown
        expr: up{job="cresset"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The hub does not answer."
          description: "Run `systemctl status cresset`. Exit code 77 means that the token refused the PIN."
      - alert: CressetNotReady
        expr: cresset_ready == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The hub runs but cannot publish."
          description: "/readyz and `cresset status` give the reason."
      - alert: CressetDatabaseUnusable
        expr: cresset_database_unusable == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A standby or gateway process cannot use PostgreSQL."
          description: "Its log and `cresset doctor` give the reason."
      - alert: CressetNotSigning
        expr: cresset_writer_outstanding_leaves > 0 and changes(cresset_log_signed_leaves[5m]) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Publishes wait for a signature."
          description: "Check the token with `cresset doctor`."
      - alert: CressetDiskTrouble
        expr: cresset_disk_trouble == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Disk error: {{ $labels.reason }}."
          description: "Free space, or run `cresset log fsck`."
      - alert: CressetDiskLow
        expr: cresset_disk_free_bytes < 2^30
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk has less than 1 GiB free."
          description: "Free space, or publishing and receiving will stop."
      - alert: CressetActivityLost
        expr: increase(cresset_activity_lost_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The activity record has a gap."
          description: "Check the disk, and that gateway processes reach the writer."
      - alert: CressetClockUnconfirmed
        expr: cresset_clock_unconfirmed_seconds > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "Other hubs do not confirm this hub's clock."
          description: "Check it with `timedatectl`. After a day, the hub destroys what has expired by it."
      - alert: CressetObjectsUnreadable
        expr: cresset_unreadable_objects + cresset_unreadable_documents > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Stored objects cannot be decrypted."
          description: "Run `cresset log fsck` and keep all backups."
      - alert: CressetAttachmentsMissing
        expr: cresset_attachments_missing > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The content of own attachments is missing, and other hubs cannot fetch it."
          description: "`cresset log fsck` names them. Mount their directory, copy them back from a backup, or withdraw them."
      - alert: CressetPeerForked
        expr: cresset_peer_log_frozen == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.peer }} signed two different histories."
          description: "Send the output of `cresset audit evidence --out DIRECTORY` to the officers."
      - alert: CressetIsolated
        expr: cresset_peers_connected == 0 and cresset_peers_known > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "No other hub is connected."
          description: "Check the firewall and `cresset doctor`."
      - alert: CressetPeerDisconnected
        expr: cresset_peer_connected == 0 and cresset_peer_barred == 0 and cresset_peer_log_stale == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Nothing arrives from {{ $labels.peer }}."
          description: "Call its operator; `cresset peer contacts` lists them."
      - alert: CressetReplicationLag
        expr: cresset_replication_lag_leaves + cresset_envelopes_missing > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The hub is behind the other hubs."
          description: "`cresset peer list` shows which log is behind."
      - alert: CressetRosterExpiring
        expr: cresset_deadline_level{kind="roster"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The roster expires soon, or has expired."
          description: "Ask the officers to sign the next version."
      - alert: CressetCertificateExpiring
        expr: cresset_deadline_level{kind="certificate"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The hub's certificate expires soon, or has expired."
          description: "It was not renewed in time. `cresset status` says what to do."
      - alert: CressetDeadline
        expr: cresset_deadline_level{kind!~"roster|certificate"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Somebody must act: {{ $labels.kind }} {{ $labels.subject }}."
          description: "`cresset status` has the date, and says who must do what."
      - alert: CressetBackupOld
        # The hub's own verdict covers a backup from the future, and the comparison a hub whose clock is behind.
        expr: cresset_backup_overdue == 1 or time() - cresset_last_backup_timestamp_seconds > 2 * 86400 unless (cresset_database_epoch > 0 and cresset_last_backup_timestamp_seconds == 0)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "No good backup in the last two days, or a verification failed."
          description: "Enable cresset-backup.timer, or read `journalctl -u cresset-backup`."
      - alert: CressetMetricsUnreadable
        expr: cresset_unreadable_metrics > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Some metrics cannot be read, so their alerts stay silent."
          description: "Run `cresset status` and `cresset log fsck`."
      - alert: CressetErasureIncomplete
        expr: cresset_erasure_incomplete == 1
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "PostgreSQL keeps erased keys or rows in its files."
          description: "`cresset status` has the cause, usually an old transaction. The hub tries again every minute."
      - alert: CressetJobFailing
        expr: cresset_jobs_failing > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A background job keeps failing."
          description: "`cresset status` has its name and the cause. The hub keeps trying."
      - alert: CressetTimeStampsFailing
        expr: cresset_time_stamps_failing == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The time-stamp authority gives no tokens; auditors will see a gap."
          description: "`cresset status` has the cause. Check `[timestamps]` in the configuration."
      - alert: CressetDeliveryFailing
        expr: cresset_target_failing{kind=~"notify|lake|siem|transfer_out"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Delivery to {{ $labels.kind }} `{{ $labels.name }}` fails."
          description: "`cresset status` has the cause and the backlog. The hub keeps trying."
      - alert: CressetPartnerForked
        expr: cresset_transfer_trouble{reason="fork"} > 0
        labels: {severity: critical}
        annotations:
          summary: "A log of a partner signed two histories, and its import is stopped."
          description: "Withdrawals wait too. Run `cresset transfer status`, and tell the officers."
      - alert: CressetTransferTrouble
        expr: cresset_transfer_trouble{reason!="fork"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "An incoming transfer needs a person: {{ $labels.reason }}."
          description: "`cresset transfer status` has the cause, and the command that the sender runs for missing files."
      # Every kind that has no rule above, so that a new kind is covered from the start.
      - alert: CressetSourceFailing
        expr: cresset_target_failing{kind!~"notify|lake|siem|timestamps|transfer_in|transfer_out"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The exchange with {{ $labels.kind }} `{{ $labels.name }}` fails."
          description: "`cresset status` has the cause. The hub keeps trying, and resumes where it stopped."
      - alert: CressetReviewOverdue
        expr: cresset_review_overdue > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Items in the review queue are overdue."
          description: "Run `cresset review list`."
      - alert: CressetBlockListGrowth
        expr: cresset_blocklist_values_waiting > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A source grew suddenly, and its new values stay out of the block lists."
          description: "Run `cresset blocklist status`, then accept or reject the source."
      - alert: CressetWithdrawalNeedsPerson
        expr: cresset_withdrawals_awaiting_confirmation + cresset_withdrawals_overdue > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A withdrawal waits for confirmation here, or is overdue at another hub."
          description: "Run `cresset object withdrawals`."
      - alert: CressetPatchesWaiting
        expr: cresset_patches_waiting > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Objects are hidden because their updates build on a version which this hub lacks."
          description: "Run `cresset status`, which names the origin and the cause."
      - alert: CressetUpgradeNeeded
        expr: cresset_objects_deferred > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Objects from newer hubs cannot be read by this version."
          description: "Upgrade Cresset."
      - alert: CressetReleasesStopped
        expr: cresset_releases_stopped == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "An operator stopped all releases."
          description: "`cresset audit orders` says who and why; `cresset sharing start` resumes them."
