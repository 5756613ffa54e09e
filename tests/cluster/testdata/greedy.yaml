apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: greedy}
value: 999999999
---
apiVersion: v1
kind: Pod
metadata: {name: greedy}
spec:
  priorityClassName: greedy
  nodeSelector: {kubernetes.io/hostname: "@NODE@"}
  containers:
    - {name: greedy, image: never-started, imagePullPolicy: Never, resources: {requests: {cpu: "@CPU@"}}}
