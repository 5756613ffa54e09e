# The image of `make dist`, in a registry of yours.
image:
  repository: tenure
  # Empty: the chart's appVersion.
  tag: ""
  # Names of Secrets in the release's namespace.
  pullSecrets: []

operator:
  # One works, and the others stand by.
  replicas: 2
  # Seconds between two looks at an unchanged object.
  resyncSeconds: 60
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 512Mi}
  nodeSelector: {}
  tolerations: []
  # The pods prefer different zones, unless this has a preferred podAntiAffinity.
  affinity: {}
  # Empty: the class of `priorityClass` below.
  priorityClassName: ""
  # Replaces the pods' securityContext, which has the user 65532.
  podSecurityContext: {}
  podLabels: {}
  podAnnotations: {}

# Creates the PriorityClass tenure-critical, so that no control plane preempts its own store. The
# operator and the members of all Cells use it by default. Helm never deletes it.
priorityClass: true

# A namespace's `admin` may write its Tenants, and its `view` may read them.
aggregatedRoles: true

# A Cell that the operator runs. Helm never deletes it.
cell:
  enabled: true
  name: main
  # For the cellSelector of Tenants.
  labels: {}
  # cordoned, drain, allowMoves, capacity, maxPerNamespace, namespaceSelector and maxLimits may
  # stand here too, as in `kubectl explain cell.spec`.
  # Any field of `kubectl explain cell.spec.managed`. By default the image is that above.
  managed:
    members: 3
    storage: {size: 100Gi}
    # The default of a new Cell. A Cell of 0.4.0 keeps its CPU limit until you set this.
    # resources:
    #   requests: {cpu: "1", memory: 4Gi}
    #   limits: {memory: 4Gi}
    # docs/start/platform.md makes the two Secrets.
    # backup:
    #   url: s3://acme-backups/cells
    #   keySecretName: backup-key
    #   credentialsSecretName: backup-store
    # Set this with an upgrade, so that `helm rollback` can take the upgrade back.
    # holdClusterVersion: true

# Further Cells by their names. Each gets the values of `cell`, except name, cordoned, drain,
# managed.bootstrap and managed.paused, and then its own. Helm never deletes them. They need
# cell.enabled.
moreCells: {}
#   second: {}
#   large: {managed: {storage: {size: 400Gi}}}

# Secrets in the release's namespace, by their names. Helm never deletes them. Make those with keys
# by kubectl instead, as in docs/start/platform.md, so that Helm and Git never have a key.
secrets: {}
#   backup-store: {AWS_REGION: eu-west-1}

# The groups that get the roles of docs/operations/operator-access.md.
onCall:
  viewers: []
  administrators: []
  # Managed Cells that this chart does not make.
  otherCells: []

monitoring:
  # These two need the CRDs of the Prometheus operator.
  serviceMonitor: false
  prometheusRule: false
  # A ConfigMap for Grafana's sidecar.
  dashboard: false
  # Labels by which your Prometheus selects them.
  labels: {}
