apiVersion: tenure.dev/v1alpha1
kind: Cell
metadata: {name: second}
spec:
  allowMoves: true
  managed:
    members: 1
    image: 10.200.0.1:5000/tenure
    version: "@VERSION@"
    minReadySeconds: 1
    storage: {size: 50Gi}
    # Two members of the default size do not fit on a machine with two cores.
    resources: {requests: {cpu: 500m}}
    # A user such as OpenShift assigns.
    podSecurityContext: {runAsUser: 1000680000, fsGroup: 1000680000}
