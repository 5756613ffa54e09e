# The rules apply to jobs with "tenure" in their name. If the job is called "tenure-etcd", etcd's
# own alert rules apply too: docs/operations/alerts.md, "With etcd's mixin".
#
# The annotation `finding` of a critical alert is the kind under which `tenurectl check` reports it.
groups:
  - name: tenure-cell
    rules:
      - alert: TenureMemberDown
        expr: up{job=~".*tenure.*"} == 0
        for: 3m
        labels: {severity: critical}
        annotations:
          finding: member
          summary: Member {{ $labels.instance }} is not scraped.
          description: Read its log. The cell works with two of three members, and stops if it loses another. Operations, "Replace a member".
      - alert: TenureMemberStalled
        expr: tenure_member_stalled{job=~".*tenure.*"} == 1 and etcd_server_has_leader{job=~".*tenure.*"} == 1
        for: 10m
        labels: {severity: critical}
        annotations:
          finding: member
          summary: Member {{ $labels.instance }} runs, but makes no progress.
          description: tenurectl cell status says what it fails at. The cell stops if it loses another member. Operations, "Slow disks and unreliable networks".
      - alert: TenureClockOff
        expr: abs(tenure_member_time_seconds{job=~".*tenure.*"} - timestamp(tenure_member_time_seconds{job=~".*tenure.*"})) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The clock of {{ $labels.instance }} differs from Prometheus' by {{ $value | humanizeDuration }}.
          description: Restores to a time, revocations and revisions rely on the clocks. tenurectl check compares those of all members.
      - alert: TenureNoLeader
        expr: etcd_server_has_leader{job=~".*tenure.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          finding: majority
          summary: Member {{ $labels.instance }} knows no leader.
          description: It serves no writes and no linearizable reads. Check that the other members are up and can be reached. Operations, "When the majority is gone".
      - alert: TenureManyLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total{job=~".*tenure.*"}[15m]) >= 4
        labels: {severity: warning}
        annotations:
          summary: The leader changes often, as member {{ $labels.instance }} sees it.
          description: The disk or the network is too slow for the election timeout. Check fsync durations and round trip times.
      - alert: TenureSlowLogDisk
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~".*tenure.*"}[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Syncing the log takes {{ $value }} s on {{ $labels.instance }}.
          description: All writes wait for the log. Use a faster disk, or move other load away from it.
      - alert: TenureSlowApply
        expr: histogram_quantile(0.99, rate(etcd_disk_backend_commit_duration_seconds_bucket{job=~".*tenure.*"}[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Applying a batch of entries takes {{ $value }} s on {{ $labels.instance }}.
          description: Txns are large or the disk is slow. tenurectl top shows which tenants write.
      - alert: TenureProposalsFail
        expr: rate(etcd_server_proposals_failed_total{job=~".*tenure.*"}[15m]) > 0.1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Writes are refused or lost on {{ $labels.instance }}.
          description: The leader changes, or queues are full (etcd_server_proposals_pending).
      - alert: TenureMemberBehind
        expr: >-
          etcd_server_proposals_committed_total{job=~".*tenure.*"} - etcd_server_proposals_applied_total{job=~".*tenure.*"} > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Member {{ $labels.instance }} lags; it has not applied what is committed.
          description: Its linearizable reads are late. Check its disk and CPU.
      - alert: TenureTaskPanicked
        expr: increase(tenure_task_panics_total{job=~".*tenure.*"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: Member {{ $labels.instance }} has met a bug, and has failed a request or skipped some work.
          description: Its log names the task after "a task panicked". Report the bug with those lines.
      - alert: TenureDataNotVerified
        expr: time() - tenure_data_verified_timestamp_seconds{job=~".*tenure.*"} > 2 * 86400
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: Member {{ $labels.instance }} has not checked its data for rot in two days.
          description: Its log has the reason, unless --corrupt-check-time has turned the check off. Operations, "When a member's data is damaged".
      - alert: TenureDataNotPurged
        expr: time() - tenure_data_purged_timestamp_seconds{job=~".*tenure.*"} > 2 * 86400
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: Member {{ $labels.instance }} has not purged deleted values from its disk in two days.
          description: Its log has the reason. Reference, "When deleted data leaves the disk".
      - alert: TenureMembersDiffer
        expr: max without (instance, pod) (tenure_data_differences{job=~".*tenure.*"}) > 0
        labels: {severity: critical}
        annotations:
          finding: differs
          summary: A member has other data than the others.
          description: tenurectl check names it. Operations, "When members differ".
      - alert: TenureBackupBehind
        expr: max without (instance, pod) (tenure_backup_behind_seconds{job=~".*tenure.*"}) > 30
        for: 2m
        labels: {severity: critical}
        annotations:
          finding: backup
          summary: Writes of the last {{ $value }} s are not in the backup.
          description: tenurectl backup status says why. Operations, "Continuous backup".
      - alert: TenureBackupFails
        expr: min without (instance, pod) (tenure_backup_healthy{job=~".*tenure.*"}) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The backup cannot be written or checked, or it lacks what a restore needs.
          description: tenurectl backup status says why. Operations, "Continuous backup".
      - alert: TenureBackupSwitchedOff
        expr: >-
          count without (instance, pod) (last_over_time(tenure_backup_objects_total{job=~".*tenure.*"}[1d]))
          and count without (instance, pod) (etcd_server_has_leader{job=~".*tenure.*"})
          unless count without (instance, pod) (tenure_backup_objects_total{job=~".*tenure.*"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The cell had a backup within the last day, and now runs without one.
          description: Give the members --backup again, or the Cell its spec.managed.backup. Operations, "Continuous backup".
      - alert: TenureBackupLosesObjects
        expr: sum without (instance, pod) (increase(tenure_backup_losses_total{job=~".*tenure.*"}[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: The backup's store has lost or damaged objects.
          description: tenurectl backup list shows what can still be restored. Operations, "Continuous backup".
      - alert: TenureCellBehindBackup
        expr: max without (instance, pod) (tenure_backup_ahead_timestamp_seconds{job=~".*tenure.*"}) > 0
        labels: {severity: critical}
        annotations:
          finding: behind
          summary: The cell has gone back in time, and its backup has later writes, until {{ $value | humanizeTimestamp }}.
          description: tenurectl check names the tenants, and the command that restores each. Operations, "Continuous backup".
      - alert: TenurePeerNotReached
        expr: etcd_network_active_peers{job=~".*tenure.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Member {{ $labels.instance }} cannot reach {{ $labels.Remote }}.
          description: Check the network, the certificates, and that the other member is up (etcd_network_peer_sent_failures_total).
      - alert: TenurePeerSlow
        expr: histogram_quantile(0.99, rate(etcd_network_peer_round_trip_time_seconds_bucket{job=~".*tenure.*"}[5m])) > 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A round trip to {{ $labels.To }} takes {{ $value }} s.
          description: Writes wait for a majority. Check the network between the members.
      - alert: TenureHeartbeatsLate
        expr: increase(etcd_server_heartbeat_send_failures_total{job=~".*tenure.*"}[15m]) > 10
        labels: {severity: warning}
        annotations:
          summary: Leader {{ $labels.instance }} sends its heartbeats late.
          description: Its disk or CPU is too slow. An election may follow.
      - alert: TenureDiskFull
        expr: tenure_disk_full{job=~".*tenure.*"} == 1
        labels: {severity: critical}
        annotations:
          finding: disk
          summary: The disk of {{ $labels.instance }} is full; it refuses writes.
          description: Free what tenure_disk_missing_bytes says, by deleting, moving or compacting tenants. No restart is needed. Operations, "When the disk is full".
      - alert: TenureDiskAlmostFull
        expr: >-
          tenure_disk_free_bytes{job=~".*tenure.*"}
          < tenure_disk_reserve_bytes{job=~".*tenure.*"} + 0.1 * tenure_disk_total_bytes{job=~".*tenure.*"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} is almost full.
          description: With less than tenure_disk_reserve_bytes free it refuses writes. tenurectl tenant list shows what each tenant stores.
      - alert: TenureDiskFillsUp
        expr: >-
          predict_linear(tenure_disk_free_bytes{job=~".*tenure.*"}[6h], 24 * 3600) < tenure_disk_reserve_bytes{job=~".*tenure.*"}
          and tenure_disk_free_bytes{job=~".*tenure.*"} < 0.5 * tenure_disk_total_bytes{job=~".*tenure.*"}
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: At this rate the disk of {{ $labels.instance }} is full within a day.
          description: tenurectl top --sort bytes shows which tenants write, tenurectl tenant list what each stores. Operations, "When the disk is full".
      - alert: TenureCertificateEnds
        expr: tenure_certificate_not_after_seconds{job=~".*tenure.*"} - time() < 30 * 86400
        # Tools that renew certificates automatically may do so 30 days before the end.
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: A certificate in {{ $labels.file }} of {{ $labels.instance }} expires within 30 days.
          description: Replace the file. The member reads it again without a restart. Operations, "Certificates".
      - alert: TenureCertificateEndsSoon
        expr: tenure_certificate_not_after_seconds{job=~".*tenure.*"} - time() < 7 * 86400
        for: 5m
        labels: {severity: critical}
        annotations:
          finding: certificate
          summary: A certificate in {{ $labels.file }} of {{ $labels.instance }} expires within 7 days, or cannot be read.
          description: After that, clients or members can no longer connect. Operations, "Certificates".
  - name: tenure-clients
    rules:
      - alert: TenureClientCertificateEnds
        expr: min without (instance, pod) (tenure_client_certificate_not_after_seconds{job=~".*tenure.*"}) - time() < 30 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: A client of tenant {{ $labels.tenant }} is connected with a certificate that expires within 30 days.
          description: Run tenurectl tenant clients, and renew the credentials. Operations, "Certificates".
      - alert: TenureClientCertificateEndsSoon
        expr: min without (instance, pod) (tenure_client_certificate_not_after_seconds{job=~".*tenure.*"}) - time() < 7 * 86400
        for: 15m
        labels: {severity: critical}
        annotations:
          finding: certificate
          summary: A client of tenant {{ $labels.tenant }} is connected with a certificate that expires within 7 days, or has expired.
          description: After that, the next restart of the members shuts the client out. Operations, "Certificates".
      - alert: TenureClientsRefused
        expr: max without (instance, pod) (tenure_clients_refused{job=~".*tenure.*"}) > 0
        # A single refusal counts for five minutes, so only a client that keeps trying fires this.
        for: 6m
        labels: {severity: critical}
        annotations:
          finding: refused
          summary: Clients of tenant {{ $labels.tenant }} are refused ({{ $labels.cause }}).
          description: tenurectl tenant clients names them. Operations, "Certificates".
      - alert: TenureClientsLost
        # Only the leader tells, and the next one needs some seconds.
        expr: max without (instance, pod) (max_over_time(tenure_clients_lost{job=~".*tenure.*"}[1m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          finding: deserted
          summary: Tenant {{ $labels.tenant }} has lost all its clients.
          description: See that they run and reach the members. tenurectl check says how to declare a tenant idle. Operations, "Check the health of a cell".
      - alert: TenureConnectionsAlmostUsedUp
        expr: tenure_client_connections{job=~".*tenure.*"} > 0.8 * tenure_client_connections_max{job=~".*tenure.*"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has more than 80 % of the connections that it can take."
          description: At the limit new clients of all tenants wait. tenurectl check says what sets the limit.
  - name: tenure-tenants
    # Values of a tenant that are the same on all members fire once. Values that each member counts
    # by itself are summed.
    #
    # In a cell with more than 500 tenants, a member gives a tenant series of its own when the cause
    # of one of these alerts appears. A lower threshold therefore sees only the busiest tenants.
    rules:
      - alert: TenureTenantAlmostFull
        expr: >-
          max without (instance, pod) (tenure_tenant_stored_bytes{job=~".*tenure.*",tenant!="other"})
          / (max without (instance, pod) (tenure_tenant_quota_bytes{job=~".*tenure.*",tenant!="other"}) > 0) > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Tenant {{ $labels.tenant }} uses {{ $value | humanizePercentage }} of its limit on stored bytes.
          description: tenurectl check says what fills it, and tenurectl tenant limits raises the limit. Operations, "Limits of a tenant".
      - alert: TenureTenantRefusesWrites
        # Every member counts every refusal. A tenant that frees its space by itself stays silent.
        expr: max without (instance, pod) (increase(tenure_tenant_space_refusals_total{job=~".*tenure.*"}[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Tenant {{ $labels.tenant }} refuses writes, because it has too many bytes of {{ $labels.cause }}.
          description: Its control plane stays alive. With events, only events are refused. With objects, its owner can delete some with kubectl. With history, ask its owner first, because a compaction discards the old versions for good. tenurectl tenant limits raises the limit. Operations, "Limits of a tenant".
      - alert: TenureOtherTenantsAlmostFull
        expr: max without (instance, pod) (tenure_other_tenants_almost_full{job=~".*tenure.*"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} tenants without metrics of their own are close to their limit on stored bytes."
          description: tenurectl top --sort stored shows the largest. Operations, "Tenants".
      - alert: TenureTenantStopped
        expr: max without (instance, pod) (tenure_tenant_stopped{job=~".*tenure.*"}) > 0
        labels: {severity: critical}
        annotations:
          finding: stopped
          summary: The cell has stopped tenant {{ $labels.tenant }}, because the tenant has met a bug of Tenure.
          description: The other tenants are served. tenurectl check names the request. Operations, "A tenant is stopped".
      - alert: TenureTenantMissesWrites
        expr: max without (instance, pod) (tenure_tenant_missing_writes{job=~".*tenure.*"}) > 0
        labels: {severity: critical}
        annotations:
          finding: missing
          summary: "Stopped tenant {{ $labels.tenant }} lacks up to {{ $value }} acknowledged writes. Who has them: {{ $labels.holder }}."
          description: tenurectl check prints the restore that returns them. Operations, "A tenant is stopped".
      - alert: TenureTenantAlarm
        expr: max without (instance, pod) (tenure_tenant_alarms{job=~".*tenure.*"}) > 0
        labels: {severity: critical}
        annotations:
          finding: alarm
          summary: Tenant {{ $labels.tenant }} has the alarm {{ $labels.alarm }}.
          description: With NOSPACE its writes are refused; compact, then run etcdctl alarm disarm as that tenant. With CORRUPT compare the hashes of the members first.
      - alert: TenureTenantCallsFail
        # Streams are left out, because they end with errors in normal use. Requests that a limit
        # refused have a rule of their own.
        expr: >-
          sum without (instance, pod, method, code) (rate(tenure_tenant_requests_total{job=~".*tenure.*",method!~"Watch|LeaseKeepAlive",code=~"Unknown|DeadlineExceeded|Internal|Unavailable|DataLoss"}[5m]))
          / sum without (instance, pod, method, code) (rate(tenure_tenant_requests_total{job=~".*tenure.*",method!~"Watch|LeaseKeepAlive"}[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the calls of tenant {{ $labels.tenant }} fail."
          description: If the calls of all tenants fail, check the leader, the disks and the network. If those of one tenant fail, tenurectl top and tenurectl tenant get show how it differs.
      - alert: TenureTenantCallsSlow
        expr: >-
          histogram_quantile(0.99, sum without (instance, pod) (rate(tenure_tenant_request_duration_seconds_bucket{job=~".*tenure.*"}[5m]))) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: One in a hundred calls of tenant {{ $labels.tenant }} takes {{ $value }} s or more.
          description: tenurectl top {{ $labels.tenant }} says why. Operations, "A tenant is slow".
      - alert: TenureTenantWatchLags
        expr: max without (instance, pod) (tenure_tenant_watch_lag_seconds{job=~".*tenure.*"}) >= 10
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A watch of tenant {{ $labels.tenant }} lags by {{ $value | humanizeDuration }}.
          description: Its client acts on old data. tenurectl top {{ $labels.tenant }} says why. Operations, "A tenant is slow".
      - alert: TenureTenantListNearlyTooLarge
        expr: max without (instance, pod) (tenure_tenant_large_list_ratio{job=~".*tenure.*"}) >= 0.8
        labels: {severity: warning}
        annotations:
          summary: A list of tenant {{ $labels.tenant }} without a limit takes {{ $value | humanizePercentage }} of the largest response.
          description: A larger one is refused. tenurectl check names the keys. Operations, "A tenant is slow".
      - alert: TenureTenantThrottled
        expr: sum without (instance, pod) (rate(tenure_tenant_throttled_total{job=~".*tenure.*"}[10m])) > 1
        for: 30m
        labels: {severity: info}
        annotations:
          summary: A limit slows down or refuses requests of tenant {{ $labels.tenant }} ({{ $labels.reason }}).
          description: tenurectl top shows what the tenant does, tenurectl tenant limits changes its limits. The reason engine means that it writes faster than the disk compacts.
      - alert: TenureTenantDoesNotCompact
        expr: >-
          max without (instance, pod) (tenure_tenant_history_bytes{job=~".*tenure.*",tenant!="other"})
          > 4 * max without (instance, pod) (tenure_tenant_live_bytes{job=~".*tenure.*",tenant!="other"})
          and max without (instance, pod) (tenure_tenant_history_bytes{job=~".*tenure.*",tenant!="other"}) > 1e9
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Tenant {{ $labels.tenant }} stores much more history than current data.
          description: A kube-apiserver compacts every five minutes. Check that one is running, and that tenure_tenant_compact_revision grows.
