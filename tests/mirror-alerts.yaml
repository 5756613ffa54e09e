# Cases for `make test-alerts`. Time begins at 0, and a sample's value is the number of alerts.
rule_files: [../deploy/prometheus/mirror-alerts.yaml]
tests:
  - name: each trouble of a mirror fires one alert
    interval: 1m
    input_series:
      - {series: 'tenure_mirror_stopped{tenant="well"}', values: 0x20}
      - {series: 'tenure_mirror_lag_seconds{tenant="well"}', values: 1x20}
      - {series: 'tenure_mirror_agreed_timestamp_seconds{tenant="well"}', values: 0+60x20}
      - {series: 'tenure_mirror_stopped{tenant="differs"}', values: 1x20}
      - {series: 'tenure_mirror_differs{tenant="differs"}', values: 1x20}
      - {series: 'tenure_mirror_stopped{tenant="restored"}', values: 1x20}
      - {series: 'tenure_mirror_differs{tenant="restored"}', values: 0x20}
      - {series: 'tenure_mirror_lag_seconds{tenant="restored"}', values: 0+60x20}
      - {series: 'tenure_mirror_agreed_timestamp_seconds{tenant="restored"}', values: 0x20}
      - {series: 'tenure_mirror_lag_seconds{tenant="slow"}', values: 0+10x20}
      - {series: 'tenure_mirror_agreed_timestamp_seconds{tenant="unchecked"}', values: 0x20}
      - {series: 'tenure_mirror_stopped{tenant="gone"}', values: 0 0 stale}
    promql_expr_test:
      - expr: count by (alertname, tenant) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="TenureMirrorDiffers",tenant="differs"}', value: 1}
          - {labels: '{alertname="TenureMirrorStopped",tenant="restored"}', value: 1}
          - {labels: '{alertname="TenureMirrorLags",tenant="slow"}', value: 1}
          - {labels: '{alertname="TenureMirrorUnchecked",tenant="unchecked"}', value: 1}
          - {labels: '{alertname="TenureMirrorDown",tenant="gone"}', value: 1}
  - name: no mirror was ever scraped
    interval: 1m
    alert_rule_test:
      - alertname: TenureMirrorDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The mirror of every tenant does not answer.
              description: Start it before the tenant compacts the revision that the etcd has.
