# The base, with members that other pods cannot push off their nodes. These settings are not in the
# base, because the nodes of a running cell may have no room for them.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../base
  - priorityclass.yaml
patches:
  - patch: |
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: {name: tenure}
      spec:
        template:
          spec:
            priorityClassName: tenure-members
            containers:
              - name: tenured
                # A member plans with its limit of memory, so the request equals it. A CPU limit
                # would stop all threads at once, also those that serve quiet tenants.
                resources:
                  requests: {cpu: "1", memory: 4Gi}
                  limits: {memory: 4Gi}
