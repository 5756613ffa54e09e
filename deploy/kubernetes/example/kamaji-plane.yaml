# The second part of a customer's cluster. Apply it once the Tenant of kamaji-tenant.yaml is ready,
# because Kamaji refuses a control plane whose DataStore is missing.
apiVersion: kamaji.clastix.io/v1alpha1
kind: TenantControlPlane
metadata:
  name: "$NAME"
  namespace: "$NAME"
  annotations:
    # Without this, a migration back to a former DataStore revives deleted objects.
    kamaji.clastix.io/cleanup-prior-migration: "true"
    argocd.argoproj.io/sync-wave: "1"
spec:
  dataStore: "$NAME"
  dataStoreSchema: "$NAME"
  dataStoreUsername: "$NAME"
  kubernetes: {version: v1.34.3, kubelet: {cgroupfs: systemd}}
  # Before nodes join, set an `address` that outlives the Service, because they keep calling it.
  networkProfile: {port: 6443}
  controlPlane:
    deployment: {}
    service: {serviceType: LoadBalancer}
