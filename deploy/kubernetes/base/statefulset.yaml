# Certificates and keys are in the Secrets `tenure-server`, `tenure-peer` and `tenure-ca` (tls.crt,
# tls.key). cert-manager writes them (../cert-manager), or they are made from the files of
# `tenurectl cell init`. The CAs that members trust are in the ConfigMap `tenure-trust` (ca.crt). It
# is separate from the CA that signs, because it has both CAs while one replaces the other. Members
# read all these files again when they change.
#
# The flags stay the same for the life of the cell. --initial-cluster names the members that founded
# it, even after pods are replaced or added: docs/operations/kubernetes.md.
#
# The operator makes its cells of the files in this folder too (operator/src/cell/manifests.rs).
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tenure
  labels: {app.kubernetes.io/name: tenure}
spec:
  serviceName: tenure-members
  replicas: 3
  # No member becomes ready before a second one runs, so they must start together.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: tenure}
  template:
    metadata:
      labels: {app.kubernetes.io/name: tenure}
    spec:
      serviceAccountName: tenure
      automountServiceAccountToken: false
      # tenured needs 25 s more than ETCD_SHUTDOWN_DELAY. With more, set ETCD_SHUTDOWN_TIMEOUT too.
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      # If a machine with two of three members fails, the cell loses its majority. The rule also
      # holds while a machine is drained.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: tenure}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: tenure}
      containers:
        - name: tenured
          image: tenure
          args:
            - --name=$(POD_NAME)
            - --data-dir=/var/lib/tenure/data
            - --listen-client-urls=https://0.0.0.0:2379
            - --advertise-client-urls=https://$(POD_NAME).tenure-members.$(POD_NAMESPACE).svc:2379
            - --cert-file=/etc/tenure/server/tls.crt
            - --key-file=/etc/tenure/server/tls.key
            - --trusted-ca-file=/etc/tenure/trust/ca.crt
            - --shared-cell
            - --listen-peer-urls=https://0.0.0.0:2380
            - --initial-advertise-peer-urls=https://$(POD_NAME).tenure-members.$(POD_NAMESPACE).svc:2380
            - --peer-cert-file=/etc/tenure/peer/tls.crt
            - --peer-key-file=/etc/tenure/peer/tls.key
            - --peer-trusted-ca-file=/etc/tenure/trust/ca.crt
            - --initial-cluster=tenure-0=https://tenure-0.tenure-members.$(POD_NAMESPACE).svc:2380,tenure-1=https://tenure-1.tenure-members.$(POD_NAMESPACE).svc:2380,tenure-2=https://tenure-2.tenure-members.$(POD_NAMESPACE).svc:2380
            - --initial-cluster-token=tenure
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --listen-admin-urls=https://0.0.0.0:2382
            - --issuer-cert-file=/etc/tenure/ca/tls.crt
            - --issuer-key-file=/etc/tenure/ca/tls.key
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # Time for kube-proxy to drop a deleted pod. Older images would refuse it as a flag.
            - {name: ETCD_SHUTDOWN_DELAY, value: 5s}
            # For `kubectl exec … tenurectl`. With an emptyDir, `kubectl drain` refuses the pod.
            - {name: TMPDIR, value: /var/lib/tenure}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
            - {name: admin, containerPort: 2382}
          # /livez needs no leader, so that a member that waits for the others is not killed.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 5
            # Half an hour, because a member that is marked as damaged first verifies its data.
            failureThreshold: 360
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 15
            failureThreshold: 8
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 15
            failureThreshold: 3
          resources:
            requests: {cpu: "1", memory: 2Gi}
            limits: {memory: 8Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/tenure}
            - {name: server, mountPath: /etc/tenure/server, readOnly: true}
            - {name: peer, mountPath: /etc/tenure/peer, readOnly: true}
            - {name: ca, mountPath: /etc/tenure/ca, readOnly: true}
            - {name: trust, mountPath: /etc/tenure/trust, readOnly: true}
      # 288 is the mode 0440, which YAML 1.1 and 1.2 read differently.
      volumes:
        - {name: server, secret: {secretName: tenure-server, defaultMode: 288}}
        - {name: peer, secret: {secretName: tenure-peer, defaultMode: 288}}
        - {name: ca, secret: {secretName: tenure-ca, defaultMode: 288}}
        - {name: trust, configMap: {name: tenure-trust}}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels: {app.kubernetes.io/name: tenure}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
