# The chart's operator, without Helm and without a cell. The namespace must exist.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: tenure
resources:
  - crds.yaml
  - operator.yaml
