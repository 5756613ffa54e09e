# A customer's application. Its first start writes a random page to its volume.
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: shop}
spec:
  storageClassName: local
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Gi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext: {fsGroup: 65532}
      containers:
        - name: web
          image: 10.200.0.1:5000/busybox:rig
          args:
            - sh
            - -ec
            - |
              [ -e /data/index.html ] || busybox cat /proc/sys/kernel/random/uuid > /data/index.html
              exec busybox httpd -f -p 8080 -h /data
          volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
