# Rules for `tenurectl tenant mirror --listen-metrics` (docs/start/way-back.md). Load them only
# while a mirror should run, because the last one fires without it.
groups:
  - name: tenure-mirror
    rules:
      - alert: TenureMirrorDiffers
        expr: tenure_mirror_differs == 1
        labels: {severity: critical}
        annotations:
          summary: The etcd of {{ $labels.tenant }} differs from the tenant.
          description: The mirror's log names the first key. Keep the etcd's data until you know which side is right.
      - alert: TenureMirrorStopped
        expr: tenure_mirror_stopped == 1 unless tenure_mirror_differs == 1
        labels: {severity: warning}
        annotations:
          summary: The etcd of {{ $labels.tenant }} cannot follow any more.
          description: The mirror's log says why, and how to seed the etcd again.
      # A kube-apiserver compacts after five minutes, and the etcd then needs a new seed.
      - alert: TenureMirrorLags
        expr: tenure_mirror_lag_seconds > 30 unless tenure_mirror_stopped == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The etcd of {{ $labels.tenant }} is {{ $value | humanizeDuration }} behind.
          description: The mirror's log says which side does not answer. If both do, the etcd's disk is too slow.
      - alert: TenureMirrorUnchecked
        expr: time() - tenure_mirror_agreed_timestamp_seconds > 300 unless tenure_mirror_stopped == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The etcd of {{ $labels.tenant }} was not compared for ten minutes.
          description: The mirror's log says why the comparisons fail.
      - alert: TenureMirrorDown
        expr: >-
          (count by (tenant) (max_over_time(tenure_mirror_stopped[1d])) unless count by (tenant) (tenure_mirror_stopped))
          or absent_over_time(tenure_mirror_stopped[1d])
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The mirror of {{ or $labels.tenant "every tenant" }} does not answer.
          description: Start it before the tenant compacts the revision that the etcd has.
