# Cases for `make test-alerts`. Time begins at 0, and a sample's value is the number of alerts.
rule_files: [../deploy/prometheus/alerts.yaml, ../deploy/prometheus/operator-alerts.yaml]
tests:
  - name: certificates with 6, 29 and 31 days left
    interval: 1m
    input_series:
      - series: tenure_client_certificate_not_after_seconds{job="tenure",instance="m1",tenant="acme"}
        values: 518400+0x70
      - series: tenure_client_certificate_not_after_seconds{job="tenure",instance="m2",tenant="acme"}
        values: 518400+0x70
      - series: tenure_client_certificate_not_after_seconds{job="tenure",instance="m1",tenant="globex"}
        values: 2505600+0x70
      - series: tenure_client_certificate_not_after_seconds{job="tenure",instance="m1",tenant="initech"}
        values: 2678400+0x70
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"Tenure(Client|Conn).*"})
        eval_time: 14m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"Tenure(Client|Conn).*"})
        eval_time: 61m
        exp_samples:
          - {labels: '{alertname="TenureClientCertificateEnds"}', value: 2}
          - {labels: '{alertname="TenureClientCertificateEndsSoon"}', value: 1}
  - name: a client that keeps trying, and one that has tried once
    interval: 1m
    input_series:
      - series: tenure_clients_refused{job="tenure",instance="m1",tenant="acme",cause="expired"}
        values: 1+0x10
      - series: tenure_clients_refused{job="tenure",instance="m2",tenant="acme",cause="expired"}
        values: 1+0x10
      - series: tenure_clients_refused{job="tenure",instance="m1",tenant="globex",cause="expired"}
        values: 1+0x5 stale
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"Tenure(Client|Conn).*"})
        eval_time: 5m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"Tenure(Client|Conn).*"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="TenureClientsRefused"}', value: 1}
  - name: one of two members is above 80 %
    interval: 1m
    input_series:
      - series: tenure_client_connections{job="tenure",instance="m1"}
        values: 801+0x10
      - series: tenure_client_connections{job="tenure",instance="m2"}
        values: 800+0x10
      - series: tenure_client_connections_max{job="tenure",instance="m1"}
        values: 1000+0x10
      - series: tenure_client_connections_max{job="tenure",instance="m2"}
        values: 1000+0x10
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"Tenure(Client|Conn).*"})
        eval_time: 4m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"Tenure(Client|Conn).*"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="TenureConnectionsAlmostUsedUp"}', value: 1}
  - name: clients that stay away through a change of leaders, and some that return after a restart
    interval: 1m
    input_series:
      - series: tenure_clients_lost{job="tenure",instance="m1",tenant="acme"}
        values: 1+0x2 stale
      - series: tenure_clients_lost{job="tenure",instance="m2",tenant="acme"}
        values: _x3 1+0x5
      - series: tenure_clients_lost{job="tenure",instance="m1",tenant="globex"}
        values: 1+0x2 stale
    promql_expr_test:
      - expr: count by (tenant) (ALERTS{alertstate="firing",alertname="TenureClientsLost"})
        eval_time: 6m
        exp_samples:
          - {labels: '{tenant="acme"}', value: 1}
  - name: a right clock, and one that is two minutes slow
    interval: 1m
    input_series:
      - series: tenure_member_time_seconds{job="tenure",instance="m1"}
        values: 0.2+60x10
      - series: tenure_member_time_seconds{job="tenure",instance="m2"}
        values: -120+60x10
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertstate="firing",alertname="TenureClockOff"})
        eval_time: 6m
        exp_samples:
          - {labels: '{instance="m2"}', value: 1}
  - name: a tenant that misses writes
    interval: 1m
    input_series:
      - series: tenure_tenant_missing_writes{job="tenure",instance="m1",tenant="acme",holder="backup"}
        values: 31+0x10
      - series: tenure_tenant_missing_writes{job="tenure",instance="m2",tenant="acme",holder="backup"}
        values: 31+0x10
    promql_expr_test:
      - expr: count by (tenant, holder) (ALERTS{alertstate="firing",alertname="TenureTenantMissesWrites"})
        eval_time: 6m
        exp_samples:
          - {labels: '{tenant="acme",holder="backup"}', value: 1}
  - name: a fleet fills, and a cell is added
    interval: 1m
    input_series:
      - series: tenure_operator_cell_tenants{cell="main"}
        values: 23+0x19 24+0x40
      - series: tenure_operator_cell_free_places{cell="main"}
        values: 7+0x19 6+0x40
      - series: tenure_operator_cell_free_places{cell="second"}
        values: _x40 30+0x20
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing",alertname="TenureFleetNearlyFull"})
        eval_time: 19m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname="TenureFleetNearlyFull"})
        eval_time: 35m
        exp_samples: [{labels: '{alertname="TenureFleetNearlyFull"}', value: 1}]
      - expr: count(ALERTS{alertstate="firing",alertname="TenureFleetNearlyFull"})
        eval_time: 45m
        exp_samples: []
  - name: one member has purged its disk lately, and one has not
    interval: 1m
    input_series:
      - series: tenure_data_purged_timestamp_seconds{job="tenure",instance="m1"}
        values: 0+0x3300
      - series: tenure_data_purged_timestamp_seconds{job="tenure",instance="m2"}
        values: 0+0x1200 72000+0x1200 144000+0x900
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertstate="firing",alertname="TenureDataNotPurged"})
        eval_time: 53h
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertstate="firing",alertname="TenureDataNotPurged"})
        eval_time: 55h
        exp_samples:
          - {labels: '{instance="m1"}', value: 1}
  - name: an operator works, then fails, and then is gone
    interval: 1m
    input_series:
      - series: tenure_operator_is_leader
        values: 1+0x140 stale
      - series: tenure_operator_reconciles_total{kind="Cell",result="OK"}
        values: 0+1x70
      - series: tenure_operator_reconciles_total{kind="Cell",result="Unreachable"}
        values: 0+0x70 1+1x69 stale
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 140m
        exp_samples: [{labels: '{alertname="TenureOperatorFails"}', value: 1}]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 155m
        exp_samples: [{labels: '{alertname="TenureOperatorDown"}', value: 1}]
  - name: a new control plane makes its Secrets, and later the sealing key is missing
    interval: 1m
    input_series:
      - series: tenure_operator_is_leader
        values: 1+0x180
      - series: tenure_operator_reconciles_total{kind="Tenant",result="SecretsUnsaved"}
        values: 0+1x5 5+0x54 6+1x120
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 32m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 170m
        exp_samples: [{labels: '{alertname="TenureSecretsUnsaved"}', value: 1}]
