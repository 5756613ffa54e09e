# The manual's control plane, with controllers and a scheduler, behind the cell's Service.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../../../deploy/kubernetes/example/control-plane.yaml
  - controllers.yaml
patches:
  - target: {kind: Deployment}
    patch: |
      - {op: add, path: /spec/template/spec/nodeName, value: node1}
  - target: {kind: Deployment, name: kube-apiserver}
    patch: |
      - op: replace
        path: /spec/template/spec/containers/0/env/0
        value: {name: ENDPOINTS, value: "https://tenure-main-client.tenure.svc:2379"}
      - {op: add, path: /spec/template/spec/containers/0/resources, value: {requests: {cpu: 200m}}}
  - target: {kind: Service}
    patch: |
      - {op: add, path: /spec/type, value: NodePort}
      # A kube-apiserver that is slow on a busy machine stays within reach.
      - {op: add, path: /spec/publishNotReadyAddresses, value: true}
  - target: {kind: Tenant}
    patch: |
      - {op: add, path: /spec/cell, value: main}
