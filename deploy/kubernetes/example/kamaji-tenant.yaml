# The first part of a customer's cluster, for `NAME=acme envsubst`: docs/start/kamaji.md.
apiVersion: v1
kind: Namespace
metadata: {name: "$NAME"}
---
apiVersion: tenure.dev/v1alpha1
kind: Tenant
metadata: {name: "$NAME", namespace: "$NAME"}
spec:
  saveSecrets: {}
  kamaji: {dataStoreName: "$NAME"}
