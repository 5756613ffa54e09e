# Generated from deploy/helm/tenure by `make manifests`.
---
# Source: tenure/templates/priority.yaml
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: tenure-critical
  # Cells outlive the operator, and Kubernetes refuses a pod whose class is gone.
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
# The highest value outside Kubernetes' own classes.
value: 1000000000
description: Tenure's members and operator, so that no control plane preempts its own store.
---
# Source: tenure/templates/roles.yaml
apiVersion: v1
kind: ServiceAccount
metadata: {name: tenure-operator, namespace: tenure}
---
# Source: tenure/templates/on-call.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: tenure-administrator}
rules:
  - {apiGroups: [tenure.dev], resources: [cells, tenants], verbs: [get, list, watch]}
  - {apiGroups: [tenure.dev], resources: [tenants], verbs: [patch]}
  - {apiGroups: [kamaji.clastix.io], resources: [tenantcontrolplanes, datastores], verbs: [get, list, watch]}
  # A control plane's pods may be in any namespace.
  - {apiGroups: [""], resources: [pods], verbs: [get, list, watch]}
  # The events of a Cell are in the namespace default, and those of a Tenant in its own.
  - {apiGroups: [""], resources: [events], verbs: [list]}
---
# Source: tenure/templates/on-call.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: tenure-viewer}
rules:
  - {apiGroups: [tenure.dev], resources: [cells, tenants], verbs: [get, list, watch]}
  - {apiGroups: [kamaji.clastix.io], resources: [tenantcontrolplanes, datastores], verbs: [get, list, watch]}
  # A control plane's pods may be in any namespace.
  - {apiGroups: [""], resources: [pods], verbs: [get, list, watch]}
  # The events of a Cell are in the namespace default, and those of a Tenant in its own.
  - {apiGroups: [""], resources: [events], verbs: [list]}
---
# Source: tenure/templates/roles.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: tenure-operator}
rules:
  - {apiGroups: [tenure.dev], resources: [cells, tenants], verbs: [get, list, watch, patch]}
  - {apiGroups: [tenure.dev], resources: [cells/status, tenants/status], verbs: [patch]}
  - {apiGroups: [tenure.dev], resources: [tenants/finalizers], verbs: [update]}
  # A Tenant's Secret may be in any namespace. Some clusters let only those who may delete a
  # restored Secret become its owner.
  - {apiGroups: [""], resources: [secrets], verbs: [get, list, watch, create, patch, delete]}
  - {apiGroups: [events.k8s.io], resources: [events], verbs: [create]}
  - {apiGroups: [kamaji.clastix.io], resources: [datastores], verbs: [get, list, watch, create, patch, delete]}
  - {apiGroups: [kamaji.clastix.io], resources: [tenantcontrolplanes], verbs: [list, watch]}
  # For a Cell's namespaceSelector, and for the label that suspends a namespace.
  - {apiGroups: [""], resources: [namespaces], verbs: [get, list, watch]}
  # No volume is given up unless its class, or a free volume on a fit node, gives it a successor.
  - {apiGroups: [storage.k8s.io], resources: [storageclasses], verbs: [get, list]}
  - {apiGroups: [""], resources: [nodes], verbs: [list]}
  # The volume of a damaged member is labelled and retained before its claim is deleted.
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [list, patch]}
  # Members get this class only if it exists.
  - {apiGroups: [scheduling.k8s.io], resources: [priorityclasses], resourceNames: [tenure-critical], verbs: [get]}
  # Tenants that go with their definition keep their data.
  - {apiGroups: [apiextensions.k8s.io], resources: [customresourcedefinitions], resourceNames: [tenants.tenure.dev], verbs: [get]}
  # A new CA signs only once the pods of all clients have restarted.
  - {apiGroups: [""], resources: [pods], verbs: [list]}
---
# Source: tenure/templates/roles.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: tenure-tenants-admin
  labels: {rbac.authorization.k8s.io/aggregate-to-admin: "true"}
rules:
  - {apiGroups: [tenure.dev], resources: [tenants], verbs: [get, list, watch, create, update, patch, delete, deletecollection]}
---
# Source: tenure/templates/roles.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: tenure-tenants-view
  labels: {rbac.authorization.k8s.io/aggregate-to-view: "true"}
rules:
  - {apiGroups: [tenure.dev], resources: [tenants], verbs: [get, list, watch]}
---
# Source: tenure/templates/roles.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: tenure-operator}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: tenure-operator}
subjects:
  - {kind: ServiceAccount, name: tenure-operator, namespace: tenure}
---
# Source: tenure/templates/on-call.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: tenure-administrator, namespace: tenure}
rules:
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, list, watch]}
---
# Source: tenure/templates/on-call.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: tenure-viewer, namespace: tenure}
rules:
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, list, watch]}
---
# Source: tenure/templates/roles.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: tenure-operator, namespace: tenure}
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, create, update]}
  - {apiGroups: [""], resources: [configmaps, serviceaccounts, services], verbs: [get, create, patch, delete]}
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get, create, patch, delete]}
  - {apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [get, create, patch, delete]}
  - {apiGroups: [networking.k8s.io], resources: [networkpolicies], verbs: [get, create, patch, delete]}
  - {apiGroups: [""], resources: [pods], verbs: [get, list, watch, create, patch, delete]}
  - {apiGroups: [""], resources: [events], verbs: [list]}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list, patch, delete]}
---
# Source: tenure/templates/roles.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: tenure-operator, namespace: tenure}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: tenure-operator}
subjects:
  - {kind: ServiceAccount, name: tenure-operator, namespace: tenure}
---
# Source: tenure/templates/operator.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: tenure-operator
  namespace: tenure
  labels: {app.kubernetes.io/name: tenure-operator}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: tenure-operator}
  template:
    metadata:
      # The second label opens the cells' admin port.
      labels: {"app.kubernetes.io/name":"tenure-operator","tenure.dev/admin":"true"}
    spec:
      priorityClassName: "tenure-critical"
      affinity: {"podAntiAffinity":{"preferredDuringSchedulingIgnoredDuringExecution":[{"podAffinityTerm":{"labelSelector":{"matchLabels":{"app.kubernetes.io/name":"tenure-operator"}},"matchLabelKeys":["pod-template-hash"],"topologyKey":"topology.kubernetes.io/zone"},"weight":100}]}}
      serviceAccountName: tenure-operator
      nodeSelector: {}
      tolerations: []
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: tenure-operator}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: operator
          image: "tenure:0.6.0"
          command: [tenure-operator]
          terminationMessagePolicy: FallbackToLogsOnError
          args:
            - --listen=0.0.0.0:8080
            - --resync-seconds=60
          ports:
            - {name: metrics, containerPort: 8080}
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            timeoutSeconds: 10
          readinessProbe:
            httpGet: {path: /healthz, port: metrics}
          resources: {"limits":{"memory":"512Mi"},"requests":{"cpu":"50m","memory":"64Mi"}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
---
# Source: tenure/templates/roles.yaml
# DataStores belong to no namespace. A plane that named another customer's would write there.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: tenure-data-store-names}
spec:
  matchConstraints:
    resourceRules:
      - {apiGroups: [tenure.dev], apiVersions: ["*"], resources: [tenants], operations: [CREATE]}
  validations:
    - expression: >-
        !has(object.spec.kamaji)
        || has(object.spec.kamaji.dataStoreName) && object.spec.kamaji.dataStoreName.startsWith(request.namespace + '.')
        || authorizer.group('tenure.dev').resource('tenants').check('create').allowed()
      message: "kamaji.dataStoreName must begin with the namespace and a dot, unless you may create Tenants in all namespaces"
---
# Source: tenure/templates/roles.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: tenure-suspensions}
spec:
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
      - {apiGroups: [tenure.dev], apiVersions: ["*"], resources: [tenants], operations: [UPDATE]}
  validations:
    - expression: >-
        object.spec.state != 'Suspended' || oldObject.spec.state == 'Suspended'
        || !authorizer.group('tenure.dev').resource('tenants').check('update').allowed()
      message: "the namespace's admin can end this suspension: to prevent that, label the namespace tenure.dev/suspended=true, or run tenurectl tenant suspend"
---
# Source: tenure/templates/roles.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: tenure-data-store-names}
spec: {policyName: tenure-data-store-names, validationActions: [Deny]}
---
# Source: tenure/templates/roles.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: tenure-suspensions}
spec: {policyName: tenure-suspensions, validationActions: [Warn]}
