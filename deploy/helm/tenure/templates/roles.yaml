apiVersion: v1
kind: ServiceAccount
metadata: {name: tenure-operator, namespace: {{ .Release.Namespace }}}
---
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
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: tenure-operator}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: tenure-operator}
subjects:
  - {kind: ServiceAccount, name: tenure-operator, namespace: {{ .Release.Namespace }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: tenure-operator, namespace: {{ .Release.Namespace }}}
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
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: tenure-operator, namespace: {{ .Release.Namespace }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: tenure-operator}
subjects:
  - {kind: ServiceAccount, name: tenure-operator, namespace: {{ .Release.Namespace }}}
{{- if ne (toString .Values.aggregatedRoles) "false" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: tenure-tenants-admin
  labels: {rbac.authorization.k8s.io/aggregate-to-admin: "true"}
rules:
  - {apiGroups: [tenure.dev], resources: [tenants], verbs: [get, list, watch, create, update, patch, delete, deletecollection]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: tenure-tenants-view
  labels: {rbac.authorization.k8s.io/aggregate-to-view: "true"}
rules:
  - {apiGroups: [tenure.dev], resources: [tenants], verbs: [get, list, watch]}
---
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
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: tenure-data-store-names}
spec: {policyName: tenure-data-store-names, validationActions: [Deny]}
---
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
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: tenure-suspensions}
spec: {policyName: tenure-suspensions, validationActions: [Warn]}
{{- end }}
