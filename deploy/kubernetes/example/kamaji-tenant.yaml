# The first part of a customer's cluster, for `NAME=acme envsubst`: docs/start/kamaji.md.
apiVersion: v1
kind: Namespace
metadata:
  name: "$NAME"
  # No tool may delete the namespace, because Kamaji would erase the control plane in it.
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
---
apiVersion: tenure.dev/v1alpha1
kind: Tenant
metadata: {name: "$NAME", namespace: "$NAME"}
spec:
  saveSecrets: {}
  kamaji: {dataStoreName: "$NAME"}
