# testnet/clients/connector_outages.py checks that a real hub exports these series, and that every rule is tested here.
rule_files: [rules.yml]
evaluation_interval: 5m
tests:
  - name: a healthy, busy hub raises nothing
    interval: 1m
    input_series:
      - {series: 'up{job="cresset"}', values: 1+0x3000}
      - {series: 'cresset_ready', values: 1+0x3000}
      - {series: 'cresset_writer_outstanding_leaves', values: 3+0x3000}
      - {series: 'cresset_log_signed_leaves', values: 0+1x3000}
      - {series: 'cresset_disk_trouble{reason="full"}', values: 0+0x3000}
      - {series: 'cresset_disk_free_bytes', values: 50000000000+0x3000}
      - {series: 'cresset_clock_unconfirmed_seconds', values: 0+0x3000}
      - {series: 'cresset_unreadable_objects', values: 0+0x3000}
      - {series: 'cresset_unreadable_documents', values: 0+0x3000}
      - {series: 'cresset_attachments_missing', values: 0+0x3000}
      - {series: 'cresset_peer_log_frozen{peer="ee"}', values: 0+0x3000}
      - {series: 'cresset_peers_connected', values: 1+0x3000}
      - {series: 'cresset_peers_known', values: 1+0x3000}
      - {series: 'cresset_peer_connected{peer="ee"}', values: 1+0x3000}
      - {series: 'cresset_peer_barred{peer="ee"}', values: 0+0x3000}
      - {series: 'cresset_peer_log_stale{peer="ee"}', values: 0+0x3000}
      - {series: 'cresset_replication_lag_leaves', values: 0+0x3000}
      - {series: 'cresset_envelopes_missing', values: 0+0x3000}
      - {series: 'cresset_deadline_level{kind="roster",subject=""}', values: 0+0x3000}
      - {series: 'cresset_deadline_level{kind="certificate",subject=""}', values: 0+0x3000}
      - {series: 'cresset_deadline_level{kind="issuing_service",subject=""}', values: 0+0x3000}
      - {series: 'cresset_last_backup_timestamp_seconds', values: 90000+0x3000}
      - {series: 'cresset_erasure_incomplete', values: 0+0x3000}
      - {series: 'cresset_jobs_failing', values: 0+0x3000}
      - {series: 'cresset_time_stamps_failing', values: 0+0x3000}
      - {series: 'cresset_target_failing{kind="misp",name="national"}', values: 0+0x3000}
      - {series: 'cresset_target_failing{kind="lake",name="tables"}', values: 0+0x3000}
      - {series: 'cresset_transfer_trouble{reason="fork"}', values: 0+0x3000}
      - {series: 'cresset_transfer_trouble{reason="silent"}', values: 0+0x3000}
      - {series: 'cresset_database_unusable', values: 0+0x3000}
      - {series: 'cresset_review_overdue', values: 0+0x3000}
      - {series: 'cresset_blocklist_values_waiting', values: 0+0x3000}
      - {series: 'cresset_withdrawals_awaiting_confirmation', values: 0+0x3000}
      - {series: 'cresset_withdrawals_overdue', values: 0+0x3000}
      - {series: 'cresset_objects_deferred', values: 0+0x3000}
      - {series: 'cresset_patches_waiting', values: 0+0x3000}
      - {series: 'cresset_releases_stopped', values: 0+0x3000}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 50h
        exp_samples: []
  - name: each fault raises its alert
    interval: 1m
    input_series:
      - {series: 'up{job="cresset"}', values: 0+0x3000}
      - {series: 'cresset_ready', values: 0+0x3000}
      - {series: 'cresset_writer_outstanding_leaves', values: 3+0x3000}
      - {series: 'cresset_log_signed_leaves', values: 7+0x3000}
      - {series: 'cresset_disk_trouble{reason="full"}', values: 1+0x3000}
      - {series: 'cresset_disk_free_bytes', values: 186646528+0x3000}
      - {series: 'cresset_clock_unconfirmed_seconds', values: 3456000+0x3000}
      - {series: 'cresset_unreadable_objects', values: 2+0x3000}
      - {series: 'cresset_unreadable_documents', values: 0+0x3000}
      - {series: 'cresset_attachments_missing', values: 1+0x3000}
      - {series: 'cresset_peer_log_frozen{peer="ee"}', values: 1+0x3000}
      - {series: 'cresset_peers_connected', values: 0+0x3000}
      - {series: 'cresset_peers_known', values: 1+0x3000}
      - {series: 'cresset_peer_connected{peer="ee"}', values: 0+0x3000}
      - {series: 'cresset_peer_barred{peer="ee"}', values: 0+0x3000}
      - {series: 'cresset_peer_log_stale{peer="ee"}', values: 1+0x3000}
      - {series: 'cresset_replication_lag_leaves', values: 5+0x3000}
      - {series: 'cresset_envelopes_missing', values: 0+0x3000}
      - {series: 'cresset_deadline_level{kind="roster",subject=""}', values: 1+0x3000}
      - {series: 'cresset_deadline_level{kind="certificate",subject=""}', values: 1+0x3000}
      - {series: 'cresset_deadline_level{kind="issuing_service",subject=""}', values: 1+0x3000}
      - {series: 'cresset_last_backup_timestamp_seconds', values: 0+0x3000}
      - {series: 'cresset_erasure_incomplete', values: 1+0x3000}
      - {series: 'cresset_jobs_failing', values: 1+0x3000}
      - {series: 'cresset_time_stamps_failing', values: 1+0x3000}
      - {series: 'cresset_target_failing{kind="misp",name="national"}', values: 1+0x3000}
      - {series: 'cresset_target_failing{kind="lake",name="tables"}', values: 1+0x3000}
      - {series: 'cresset_transfer_trouble{reason="fork"}', values: 1+0x3000}
      - {series: 'cresset_transfer_trouble{reason="silent"}', values: 1+0x3000}
      - {series: 'cresset_database_unusable', values: 1+0x3000}
      - {series: 'cresset_review_overdue', values: 1+0x3000}
      - {series: 'cresset_blocklist_values_waiting', values: 1+0x3000}
      - {series: 'cresset_withdrawals_awaiting_confirmation', values: 1+0x3000}
      - {series: 'cresset_withdrawals_overdue', values: 0+0x3000}
      - {series: 'cresset_objects_deferred', values: 1+0x3000}
      - {series: 'cresset_patches_waiting', values: 1+0x3000}
      - {series: 'cresset_releases_stopped', values: 1+0x3000}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 50h
        exp_samples:
          - {labels: '{alertname="CressetDown"}', value: 1}
          - {labels: '{alertname="CressetNotReady"}', value: 1}
          - {labels: '{alertname="CressetDatabaseUnusable"}', value: 1}
          - {labels: '{alertname="CressetNotSigning"}', value: 1}
          - {labels: '{alertname="CressetDiskTrouble"}', value: 1}
          - {labels: '{alertname="CressetDiskLow"}', value: 1}
          - {labels: '{alertname="CressetClockUnconfirmed"}', value: 1}
          - {labels: '{alertname="CressetObjectsUnreadable"}', value: 1}
          - {labels: '{alertname="CressetAttachmentsMissing"}', value: 1}
          - {labels: '{alertname="CressetPeerForked"}', value: 1}
          - {labels: '{alertname="CressetIsolated"}', value: 1}
          - {labels: '{alertname="CressetPeerDisconnected"}', value: 1}
          - {labels: '{alertname="CressetReplicationLag"}', value: 1}
          - {labels: '{alertname="CressetRosterExpiring"}', value: 1}
          - {labels: '{alertname="CressetCertificateExpiring"}', value: 1}
          - {labels: '{alertname="CressetDeadline"}', value: 1}
          - {labels: '{alertname="CressetBackupOld"}', value: 1}
          - {labels: '{alertname="CressetErasureIncomplete"}', value: 1}
          - {labels: '{alertname="CressetJobFailing"}', value: 1}
          - {labels: '{alertname="CressetTimeStampsFailing"}', value: 1}
          - {labels: '{alertname="CressetDeliveryFailing"}', value: 1}
          - {labels: '{alertname="CressetSourceFailing"}', value: 1}
          - {labels: '{alertname="CressetPartnerForked"}', value: 1}
          - {labels: '{alertname="CressetTransferTrouble"}', value: 1}
          - {labels: '{alertname="CressetReviewOverdue"}', value: 1}
          - {labels: '{alertname="CressetBlockListGrowth"}', value: 1}
          - {labels: '{alertname="CressetWithdrawalNeedsPerson"}', value: 1}
          - {labels: '{alertname="CressetPatchesWaiting"}', value: 1}
          - {labels: '{alertname="CressetUpgradeNeeded"}', value: 1}
          - {labels: '{alertname="CressetReleasesStopped"}', value: 1}
  - name: each connector raises one alert while its peer is stopped, and none for a short outage
    # The peers are stopped from minute 10 to 14, and from minute 25 to 69.
    interval: 1m
    input_series:
      - {series: 'cresset_target_failing{kind="misp",name="national"}', values: '0x9 1x4 0x9 1x44 0x20'}
      - {series: 'cresset_target_failing{kind="feed",name="osint"}', values: '0x9 1x4 0x9 1x44 0x20'}
      - {series: 'cresset_target_failing{kind="taxii",name="partner"}', values: '0x9 1x4 0x9 1x44 0x20'}
      - {series: 'cresset_target_failing{kind="csaf",name="vendor"}', values: '0x9 1x4 0x9 1x44 0x20'}
      - {series: 'cresset_target_failing{kind="exploited",name="kev"}', values: '0x9 1x4 0x9 1x44 0x20'}
      - {series: 'cresset_target_failing{kind="lake",name="tables"}', values: '0x9 1x4 0x9 1x44 0x20'}
      - {series: 'cresset_target_failing{kind="siem",name="soc"}', values: '0x9 1x4 0x9 1x44 0x20'}
      - {series: 'cresset_target_failing{kind="notify",name="duty"}', values: '0x9 1x4 0x9 1x44 0x20'}
      - {series: 'cresset_target_failing{kind="timestamps",name="authority"}', values: '0x9 1x4 0x9 1x44 0x20'}
      - {series: 'cresset_time_stamps_failing', values: '0x9 1x4 0x9 1x44 0x20'}
    promql_expr_test:
      - expr: count(count_over_time(ALERTS{alertstate="firing"}[30m]))
        eval_time: 30m
        exp_samples: []
      - expr: count by (alertname, kind, name) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="CressetSourceFailing",kind="misp",name="national"}', value: 1}
          - {labels: '{alertname="CressetSourceFailing",kind="feed",name="osint"}', value: 1}
          - {labels: '{alertname="CressetSourceFailing",kind="taxii",name="partner"}', value: 1}
          - {labels: '{alertname="CressetSourceFailing",kind="csaf",name="vendor"}', value: 1}
          - {labels: '{alertname="CressetSourceFailing",kind="exploited",name="kev"}', value: 1}
          - {labels: '{alertname="CressetDeliveryFailing",kind="lake",name="tables"}', value: 1}
          - {labels: '{alertname="CressetDeliveryFailing",kind="siem",name="soc"}', value: 1}
          - {labels: '{alertname="CressetDeliveryFailing",kind="notify",name="duty"}', value: 1}
          - {labels: '{alertname="CressetTimeStampsFailing"}', value: 1}
      - expr: count by (alertname, kind, name) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: []
  - name: a late transfer file raises nothing, and a lost one raises an alert until it is sent again
    interval: 1m
    input_series:
      - {series: 'cresset_transfer_trouble{reason="missing"}', values: '0x9 1x4 0x9 1x44 0x20'}
    promql_expr_test:
      - expr: count(count_over_time(ALERTS{alertstate="firing"}[30m]))
        eval_time: 30m
        exp_samples: []
      - expr: count by (alertname, reason) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="CressetTransferTrouble",reason="missing"}', value: 1}
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: []
  - name: a hub on PostgreSQL that never ran `cresset hub backup` raises nothing
    interval: 1h
    input_series:
      - {series: 'cresset_last_backup_timestamp_seconds', values: 0+0x60}
      - {series: 'cresset_database_epoch', values: 3+0x60}
    promql_expr_test:
      - expr: count(count_over_time(ALERTS[3h]))
        eval_time: 52h
        exp_samples: []
  - name: a backup from the future and unreadable metrics raise alerts
    interval: 1m
    input_series:
      - {series: 'cresset_last_backup_timestamp_seconds', values: 9000000+0x90}
      - {series: 'cresset_backup_overdue', values: 1+0x90}
      - {series: 'cresset_unreadable_metrics', values: 2+0x90}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="CressetBackupOld"}', value: 1}
          - {labels: '{alertname="CressetMetricsUnreadable"}', value: 1}
