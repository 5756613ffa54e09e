# Rules for tenure-operator. Load them only where it runs, because the first fires without it.
groups:
  - name: tenure-operator
    rules:
      - alert: TenureOperatorDown
        expr: absent(tenure_operator_is_leader == 1)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: No tenure-operator leads.
          description: Cells serve, but nobody replaces members or renews certificates. Look at the operator's pods and its Lease.
      - alert: TenureOperatorFails
        expr: >-
          sum by (kind, result) (increase(tenure_operator_reconciles_total{result!~"OK|Outdated|Suspended|SecretsUnsaved"}[10m])) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Reconciles of a {{ $labels.kind }} keep ending with {{ $labels.result }}.
          description: kubectl get cells,tenants --all-namespaces shows the object, and its conditions say what to do.
      - alert: TenureSecretsUnsaved
        expr: sum(increase(tenure_operator_reconciles_total{result="SecretsUnsaved"}[10m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          finding: secrets
          summary: The Secrets of a Tenant are not saved, so its cluster could come back without its CA.
          description: tenurectl check names the Tenants, and their condition SecretsSaved says what to do. Operations, "Saved Secrets".
      - alert: TenureFleetNearlyFull
        expr: >-
          4 * sum(max by (cell) (tenure_operator_cell_free_places)) <= sum(max by (cell) (tenure_operator_cell_tenants))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A fifth or less of the Cells' places is free.
          description: kubectl get cells shows how full each is. Add a Cell before new Tenants are refused.
