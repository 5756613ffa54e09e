apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: tenure-members}
# The highest value outside Kubernetes' own classes.
value: 1000000000
description: Tenure's members, so that no control plane preempts its own store.
