# Keeps an etcd equal to the Tenant of control-plane.yaml (docs/start/way-back.md).
#
# Seed and start that etcd first, under the same name of the tenant as here. The Secret
# store-mirror has its `endpoints`, its `ca.crt`, and a client's `tls.crt` and `tls.key`.
# docs/operations/operator-access.md writes the seed from outside the cluster.
apiVersion: apps/v1
kind: Deployment
metadata: {name: store-mirror}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: store-mirror}
  template:
    metadata:
      labels: {app: store-mirror}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: mirror
          image: tenure # the image of your members
          command: [tenurectl, tenant, mirror]
          args:
            - NAME # the Tenant's status.nameInCell
            - --from=$(TENANT)
            - --from-cacert=/tenant/ca.crt
            - --from-cert=/tenant/tls.crt
            - --from-key=/tenant/tls.key
            - --to=$(ETCD)
            - --to-cacert=/etcd/ca.crt
            - --to-cert=/etcd/tls.crt
            - --to-key=/etcd/tls.key
            - --listen-metrics=0.0.0.0:2383
          env:
            - name: TENANT
              valueFrom: {secretKeyRef: {name: store-etcd, key: endpoints}}
            - name: ETCD
              valueFrom: {secretKeyRef: {name: store-mirror, key: endpoints}}
          ports:
            - {name: metrics, containerPort: 2383}
          resources:
            requests: {cpu: 50m, memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            # With a subPath the pod would not get renewed certificates.
            - {name: tenant, mountPath: /tenant, readOnly: true}
            - {name: etcd, mountPath: /etcd, readOnly: true}
      volumes:
        - {name: tenant, secret: {secretName: store-etcd}}
        - {name: etcd, secret: {secretName: store-mirror}}
