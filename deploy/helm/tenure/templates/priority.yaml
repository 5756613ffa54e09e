{{- if ne (toString .Values.priorityClass) "false" }}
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
{{- end }}
