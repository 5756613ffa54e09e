# Every alert of a cell, once firing and once quiet. Each case has two cells: the job `tenure-ill`
# must fire exactly the alerts that are listed, and the job `tenure-well` none. Time begins at 0.
rule_files: [../deploy/prometheus/alerts.yaml]
tests:
  - name: a member is gone, or has no leader
    interval: 1m
    input_series:
      - {series: 'up{job="tenure-ill"}', values: 0x4}
      - {series: 'up{job="tenure-well"}', values: 1 0 0 1 1}
      - {series: 'etcd_server_has_leader{job="tenure-ill"}', values: 0x4}
      - {series: 'etcd_server_has_leader{job="tenure-well"}', values: 1 1 0 1 1}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="TenureMemberDown",job="tenure-ill"}', value: 1}
          - {labels: '{alertname="TenureNoLeader",job="tenure-ill"}', value: 1}
  - name: a member stalls
    interval: 1m
    input_series:
      - {series: 'tenure_member_stalled{job="tenure-ill"}', values: 1x11}
      - {series: 'tenure_member_stalled{job="tenure-well"}', values: 1x5 0x5}
      - {series: 'etcd_server_has_leader{job="tenure-ill"}', values: 1x11}
      - {series: 'etcd_server_has_leader{job="tenure-well"}', values: 1x11}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="TenureMemberStalled",job="tenure-ill"}', value: 1}
  - name: a clock is off
    interval: 1m
    input_series:
      - {series: 'tenure_member_time_seconds{job="tenure-ill"}', values: 2+60x6}
      - {series: 'tenure_member_time_seconds{job="tenure-well"}', values: 0.5+60x6}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="TenureClockOff",job="tenure-ill"}', value: 1}
  - name: leadership is unsteady
    interval: 1m
    input_series:
      - {series: 'etcd_server_leader_changes_seen_total{job="tenure-ill"}', values: 0+1x20}
      - {series: 'etcd_server_leader_changes_seen_total{job="tenure-well"}', values: 0x10 2x10}
      - {series: 'etcd_server_heartbeat_send_failures_total{job="tenure-ill"}', values: 0+2x20}
      - {series: 'etcd_server_heartbeat_send_failures_total{job="tenure-well"}', values: 0x10 5x10}
      - {series: 'etcd_server_proposals_failed_total{job="tenure-ill"}', values: 0+120x20}
      - {series: 'etcd_server_proposals_failed_total{job="tenure-well"}', values: 0+3x20}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="TenureManyLeaderChanges",job="tenure-ill"}', value: 1}
          - {labels: '{alertname="TenureHeartbeatsLate",job="tenure-ill"}', value: 1}
          - {labels: '{alertname="TenureProposalsFail",job="tenure-ill"}', value: 1}
  - name: the disk is slow
    interval: 1m
    input_series:
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="tenure-ill",le="0.25"}', values: 0x20}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="tenure-well",le="0.25"}', values: 0+60x20}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="tenure-ill",le="1"}', values: 0+60x20}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="tenure-well",le="1"}', values: 0+60x20}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="tenure-ill",le="+Inf"}', values: 0+60x20}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="tenure-well",le="+Inf"}', values: 0+60x20}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="tenure-ill",le="0.125"}', values: 0x20}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="tenure-well",le="0.125"}', values: 0+60x20}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="tenure-ill",le="0.5"}', values: 0+60x20}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="tenure-well",le="0.5"}', values: 0+60x20}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="tenure-ill",le="+Inf"}', values: 0+60x20}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="tenure-well",le="+Inf"}', values: 0+60x20}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="TenureSlowLogDisk",job="tenure-ill"}', value: 1}
          - {labels: '{alertname="TenureSlowApply",job="tenure-ill"}', value: 1}
  - name: the network is slow or cut
    interval: 1m
    input_series:
      - {series: 'etcd_network_peer_round_trip_time_seconds_bucket{job="tenure-ill",le="0.1"}', values: 0x20}
      - {series: 'etcd_network_peer_round_trip_time_seconds_bucket{job="tenure-well",le="0.1"}', values: 0+60x20}
      - {series: 'etcd_network_peer_round_trip_time_seconds_bucket{job="tenure-ill",le="0.2"}', values: 0+60x20}
      - {series: 'etcd_network_peer_round_trip_time_seconds_bucket{job="tenure-well",le="0.2"}', values: 0+60x20}
      - {series: 'etcd_network_peer_round_trip_time_seconds_bucket{job="tenure-ill",le="+Inf"}', values: 0+60x20}
      - {series: 'etcd_network_peer_round_trip_time_seconds_bucket{job="tenure-well",le="+Inf"}', values: 0+60x20}
      - {series: 'etcd_network_active_peers{job="tenure-ill"}', values: 0x15}
      - {series: 'etcd_network_active_peers{job="tenure-well"}', values: 1x12 0x2}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="TenurePeerSlow",job="tenure-ill"}', value: 1}
          - {labels: '{alertname="TenurePeerNotReached",job="tenure-ill"}', value: 1}
  - name: apply lags
    interval: 1m
    input_series:
      - {series: 'etcd_server_proposals_committed_total{job="tenure-ill"}', values: 20000x6}
      - {series: 'etcd_server_proposals_committed_total{job="tenure-well"}', values: 20000x6}
      - {series: 'etcd_server_proposals_applied_total{job="tenure-ill"}', values: 9000x6}
      - {series: 'etcd_server_proposals_applied_total{job="tenure-well"}', values: 11000x6}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="TenureMemberBehind",job="tenure-ill"}', value: 1}
  - name: a bug is met
    interval: 1m
    input_series:
      - {series: 'tenure_task_panics_total{job="tenure-ill"}', values: 0 1 1}
      - {series: 'tenure_task_panics_total{job="tenure-well"}', values: 1 1 1}
      - {series: 'tenure_data_differences{job="tenure-ill"}', values: 1x2}
      - {series: 'tenure_data_differences{job="tenure-well"}', values: 0x2}
      - {series: 'tenure_tenant_stopped{job="tenure-ill",tenant="acme"}', values: 1x2}
      - {series: 'tenure_tenant_stopped{job="tenure-well",tenant="acme"}', values: 0x2}
      - {series: 'tenure_tenant_missing_writes{job="tenure-ill",tenant="acme"}', values: 3x2}
      - {series: 'tenure_tenant_missing_writes{job="tenure-well",tenant="acme"}', values: 0x2}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="TenureTaskPanicked",job="tenure-ill"}', value: 1}
          - {labels: '{alertname="TenureMembersDiffer",job="tenure-ill"}', value: 1}
          - {labels: '{alertname="TenureTenantStopped",job="tenure-ill"}', value: 1}
          - {labels: '{alertname="TenureTenantMissesWrites",job="tenure-ill"}', value: 1}
  - name: the data was last looked at three days ago, or one
    interval: 1m
    input_series:
      - {series: 'tenure_data_verified_timestamp_seconds{job="tenure-ill"}', values: -259200+0x361}
      - {series: 'tenure_data_verified_timestamp_seconds{job="tenure-well"}', values: -86400+0x361}
      - {series: 'tenure_data_purged_timestamp_seconds{job="tenure-ill"}', values: -259200+0x361}
      - {series: 'tenure_data_purged_timestamp_seconds{job="tenure-well"}', values: -86400+0x361}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 361m
        exp_samples:
          - {labels: '{alertname="TenureDataNotVerified",job="tenure-ill"}', value: 1}
          - {labels: '{alertname="TenureDataNotPurged",job="tenure-ill"}', value: 1}
  - name: the backup fails
    interval: 1m
    input_series:
      - {series: 'tenure_backup_behind_seconds{job="tenure-ill"}', values: 31x3}
      - {series: 'tenure_backup_behind_seconds{job="tenure-well"}', values: 29x3}
      - {series: 'tenure_backup_healthy{job="tenure-ill"}', values: 0x3}
      - {series: 'tenure_backup_healthy{job="tenure-well"}', values: 1 1 0 0}
      - {series: 'tenure_backup_losses_total{job="tenure-ill"}', values: 0 1 1 1}
      - {series: 'tenure_backup_losses_total{job="tenure-well"}', values: 1x3}
      - {series: 'tenure_backup_ahead_timestamp_seconds{job="tenure-ill"}', values: 1000x3}
      - {series: 'tenure_backup_ahead_timestamp_seconds{job="tenure-well"}', values: 0x3}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="TenureBackupBehind",job="tenure-ill"}', value: 1}
          - {labels: '{alertname="TenureBackupFails",job="tenure-ill"}', value: 1}
          - {labels: '{alertname="TenureBackupLosesObjects",job="tenure-ill"}', value: 1}
          - {labels: '{alertname="TenureCellBehindBackup",job="tenure-ill"}', value: 1}
  - name: the backup is switched off
    interval: 1m
    input_series:
      - {series: 'tenure_backup_objects_total{job="tenure-ill"}', values: 5 5 stale}
      - {series: 'tenure_backup_objects_total{job="tenure-well"}', values: 5x8}
      - {series: 'etcd_server_has_leader{job="tenure-ill"}', values: 1x8}
      - {series: 'etcd_server_has_leader{job="tenure-well"}', values: 1x8}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="TenureBackupSwitchedOff",job="tenure-ill"}', value: 1}
  - name: the disk is full
    interval: 1m
    input_series:
      - {series: 'tenure_disk_full{job="tenure-ill"}', values: 1x6}
      - {series: 'tenure_disk_full{job="tenure-well"}', values: 0x6}
      - {series: 'tenure_disk_free_bytes{job="tenure-ill"}', values: 140x6}
      - {series: 'tenure_disk_free_bytes{job="tenure-well"}', values: 160x6}
      - {series: 'tenure_disk_reserve_bytes{job="tenure-ill"}', values: 50x6}
      - {series: 'tenure_disk_reserve_bytes{job="tenure-well"}', values: 50x6}
      - {series: 'tenure_disk_total_bytes{job="tenure-ill"}', values: 1000x6}
      - {series: 'tenure_disk_total_bytes{job="tenure-well"}', values: 1000x6}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="TenureDiskFull",job="tenure-ill"}', value: 1}
          - {labels: '{alertname="TenureDiskAlmostFull",job="tenure-ill"}', value: 1}
  - name: the disk fills up
    interval: 1m
    input_series:
      - {series: 'tenure_disk_free_bytes{job="tenure-ill"}', values: 490-1x70}
      - {series: 'tenure_disk_free_bytes{job="tenure-well"}', values: 490-0.1x70}
      - {series: 'tenure_disk_reserve_bytes{job="tenure-ill"}', values: 50x70}
      - {series: 'tenure_disk_reserve_bytes{job="tenure-well"}', values: 50x70}
      - {series: 'tenure_disk_total_bytes{job="tenure-ill"}', values: 1000x70}
      - {series: 'tenure_disk_total_bytes{job="tenure-well"}', values: 1000x70}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - {labels: '{alertname="TenureDiskFillsUp",job="tenure-ill"}', value: 1}
  - name: certificates have 6 days left, or 32
    interval: 1m
    input_series:
      - {series: 'tenure_certificate_not_after_seconds{job="tenure-ill"}', values: 518400x1441}
      - {series: 'tenure_certificate_not_after_seconds{job="tenure-well"}', values: 2764800x1441}
      - {series: 'tenure_client_certificate_not_after_seconds{job="tenure-ill",tenant="acme"}', values: 518400x1441}
      - {series: 'tenure_client_certificate_not_after_seconds{job="tenure-well",tenant="acme"}', values: 2764800x1441}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 1441m
        exp_samples:
          - {labels: '{alertname="TenureCertificateEnds",job="tenure-ill"}', value: 1}
          - {labels: '{alertname="TenureCertificateEndsSoon",job="tenure-ill"}', value: 1}
          - {labels: '{alertname="TenureClientCertificateEnds",job="tenure-ill"}', value: 1}
          - {labels: '{alertname="TenureClientCertificateEndsSoon",job="tenure-ill"}', value: 1}
  - name: clients do not get in
    interval: 1m
    input_series:
      - {series: 'tenure_clients_refused{job="tenure-ill",tenant="acme"}', values: 1x7}
      - {series: 'tenure_clients_refused{job="tenure-well",tenant="acme"}', values: 1x5 stale}
      - {series: 'tenure_clients_lost{job="tenure-ill",tenant="acme"}', values: 1x7}
      - {series: 'tenure_clients_lost{job="tenure-well",tenant="acme"}', values: 1x2 stale}
      - {series: 'tenure_client_connections{job="tenure-ill"}', values: 801x7}
      - {series: 'tenure_client_connections{job="tenure-well"}', values: 800x7}
      - {series: 'tenure_client_connections_max{job="tenure-ill"}', values: 1000x7}
      - {series: 'tenure_client_connections_max{job="tenure-well"}', values: 1000x7}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="TenureClientsRefused",job="tenure-ill"}', value: 1}
          - {labels: '{alertname="TenureClientsLost",job="tenure-ill"}', value: 1}
          - {labels: '{alertname="TenureConnectionsAlmostUsedUp",job="tenure-ill"}', value: 1}
  - name: tenants are full
    interval: 1m
    input_series:
      - {series: 'tenure_tenant_stored_bytes{job="tenure-ill",tenant="acme"}', values: 81x20}
      - {series: 'tenure_tenant_stored_bytes{job="tenure-well",tenant="acme"}', values: 80x20}
      - {series: 'tenure_tenant_quota_bytes{job="tenure-ill",tenant="acme"}', values: 100x20}
      - {series: 'tenure_tenant_quota_bytes{job="tenure-well",tenant="acme"}', values: 100x20}
      - {series: 'tenure_tenant_space_refusals_total{job="tenure-ill",tenant="acme"}', values: 0+1x20}
      - {series: 'tenure_tenant_space_refusals_total{job="tenure-well",tenant="acme"}', values: 0 1x19}
      - {series: 'tenure_tenant_alarms{job="tenure-ill",tenant="acme"}', values: 1x20}
      - {series: 'tenure_tenant_alarms{job="tenure-well",tenant="acme"}', values: 0x20}
      - {series: 'tenure_other_tenants_almost_full{job="tenure-ill"}', values: 1x20}
      - {series: 'tenure_other_tenants_almost_full{job="tenure-well"}', values: 0x20}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="TenureTenantAlmostFull",job="tenure-ill"}', value: 1}
          - {labels: '{alertname="TenureTenantRefusesWrites",job="tenure-ill"}', value: 1}
          - {labels: '{alertname="TenureTenantAlarm",job="tenure-ill"}', value: 1}
          - {labels: '{alertname="TenureOtherTenantsAlmostFull",job="tenure-ill"}', value: 1}
  - name: calls fail
    interval: 1m
    input_series:
      - {series: 'tenure_tenant_requests_total{job="tenure-ill",tenant="acme",method="Txn",code="OK"}', values: 0+94x15}
      - {series: 'tenure_tenant_requests_total{job="tenure-well",tenant="acme",method="Txn",code="OK"}', values: 0+96x15}
      - {series: 'tenure_tenant_requests_total{job="tenure-ill",tenant="acme",method="Txn",code="Unavailable"}', values: 0+6x15}
      - {series: 'tenure_tenant_requests_total{job="tenure-well",tenant="acme",method="Txn",code="Unavailable"}', values: 0+4x15}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="TenureTenantCallsFail",job="tenure-ill"}', value: 1}
  - name: calls are slow
    interval: 1m
    input_series:
      - {series: 'tenure_tenant_request_duration_seconds_bucket{job="tenure-ill",tenant="acme",le="1"}', values: 0x20}
      - {series: 'tenure_tenant_request_duration_seconds_bucket{job="tenure-well",tenant="acme",le="1"}', values: 0+60x20}
      - {series: 'tenure_tenant_request_duration_seconds_bucket{job="tenure-ill",tenant="acme",le="2"}', values: 0+60x20}
      - {series: 'tenure_tenant_request_duration_seconds_bucket{job="tenure-well",tenant="acme",le="2"}', values: 0+60x20}
      - {series: 'tenure_tenant_request_duration_seconds_bucket{job="tenure-ill",tenant="acme",le="+Inf"}', values: 0+60x20}
      - {series: 'tenure_tenant_request_duration_seconds_bucket{job="tenure-well",tenant="acme",le="+Inf"}', values: 0+60x20}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="TenureTenantCallsSlow",job="tenure-ill"}', value: 1}
  - name: a watch lags, and a list is large
    interval: 1m
    input_series:
      - {series: 'tenure_tenant_watch_lag_seconds{job="tenure-ill",tenant="acme"}', values: 10+60x3}
      - {series: 'tenure_tenant_watch_lag_seconds{job="tenure-well",tenant="acme"}', values: 0 60 0 60}
      - {series: 'tenure_tenant_large_list_ratio{job="tenure-ill",tenant="acme"}', values: 0.8x3}
      - {series: 'tenure_tenant_large_list_ratio{job="tenure-well",tenant="acme"}', values: 0x3}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="TenureTenantWatchLags",job="tenure-ill"}', value: 1}
          - {labels: '{alertname="TenureTenantListNearlyTooLarge",job="tenure-ill"}', value: 1}
  - name: a tenant is throttled, and does not compact
    interval: 1m
    input_series:
      - {series: 'tenure_tenant_throttled_total{job="tenure-ill",tenant="acme"}', values: 0+70x61}
      - {series: 'tenure_tenant_throttled_total{job="tenure-well",tenant="acme"}', values: 0+50x61}
      - {series: 'tenure_tenant_history_bytes{job="tenure-ill",tenant="acme"}', values: 2000000000x61}
      - {series: 'tenure_tenant_history_bytes{job="tenure-well",tenant="acme"}', values: 2000000000x61}
      - {series: 'tenure_tenant_live_bytes{job="tenure-ill",tenant="acme"}', values: 400000000x61}
      - {series: 'tenure_tenant_live_bytes{job="tenure-well",tenant="acme"}', values: 600000000x61}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 61m
        exp_samples:
          - {labels: '{alertname="TenureTenantThrottled",job="tenure-ill"}', value: 1}
          - {labels: '{alertname="TenureTenantDoesNotCompact",job="tenure-ill"}', value: 1}
