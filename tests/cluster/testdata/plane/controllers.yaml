apiVersion: apps/v1
kind: Deployment
metadata: {name: controllers}
spec:
  # The test starts them once the kube-apiserver serves.
  replicas: 0
  selector:
    matchLabels: {app: controllers}
  template:
    metadata:
      labels: {app: controllers}
    spec:
      containers:
        - name: controllers
          image: 10.200.0.1:5000/controllers:rig
          command: [kube-controller-manager, --flex-volume-plugin-dir=/tmp/flex]
          args: [--kubeconfig=/etc/keys/kubeconfig, --leader-elect=false, --secure-port=0]
          resources: {requests: {cpu: 50m}}
          volumeMounts: [{name: keys, mountPath: /etc/keys}]
        - name: scheduler
          image: 10.200.0.1:5000/controllers:rig
          command: [kube-scheduler]
          args: [--kubeconfig=/etc/keys/kubeconfig, --leader-elect=false, --secure-port=0]
          volumeMounts: [{name: keys, mountPath: /etc/keys}]
      volumes: [{name: keys, secret: {secretName: keys}}]
