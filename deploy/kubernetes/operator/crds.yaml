# Generated from operator/src/api by `make manifests`.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    helm.sh/resource-policy: keep
    kustomize.toolkit.fluxcd.io/prune: disabled
  name: cells.tenure.dev
spec:
  group: tenure.dev
  names:
    categories:
    - tenure
    kind: Cell
    plural: cells
    singular: cell
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=='Ready')].status
      name: Ready
      type: string
    - jsonPath: .status.votersUp
      name: Up
      type: string
    - jsonPath: .status.leader
      name: Leader
      type: string
    - jsonPath: .status.capacity.tenants
      name: Tenants
      type: integer
    - jsonPath: .status.kept.tenants
      name: Kept
      priority: 1
      type: integer
    - jsonPath: .status.conditions[?(@.type=='Progressing')].reason
      name: Step
      type: string
    - jsonPath: .status.occupancy
      name: Occupancy
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A cluster of tenured that holds many Tenants.
        properties:
          spec:
            description: Where the cell runs.
            properties:
              allowMoves:
                default: false
                description: A change of a Tenant's spec.cell moves it, if both Cells allow that.
                type: boolean
              capacity:
                description: |-
                  The load from which on the cell gets no further Tenants. Default: status.defaultCapacity.
                  With {} the cell has no capacity.
                nullable: true
                properties:
                  storedBytes:
                    description: Data of all tenants, such as 200Gi.
                    nullable: true
                    pattern: ^[1-9][0-9]{0,5}([.][0-9]{1,3})?[kMGT]i?$
                    type: string
                  tenants:
                    description: Number of tenants.
                    format: int32
                    maximum: 2147483647.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                type: object
                x-kubernetes-map-type: atomic
              cordoned:
                default: false
                description: The cell gets no further Tenants.
                type: boolean
              drain:
                default: false
                description: >-
                  The cell is cordoned, and its Tenants move to other Cells, unless their
                  spec.cell names it.
                type: boolean
              external:
                description: The cell exists, and others run it.
                nullable: true
                properties:
                  endpoints:
                    description: The members' admin API, as https://HOST:PORT.
                    items:
                      pattern: ^https://[^/ ]+:[0-9]+/*$
                      type: string
                    maxItems: 16
                    minItems: 1
                    type: array
                  secretName:
                    description: >-
                      Secret in the operator's namespace with an administrator's tls.crt and tls.key,
                      and ca.crt.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - endpoints
                - secretName
                type: object
              managed:
                description: The operator runs the cell, in its own namespace.
                nullable: true
                properties:
                  affinity:
                    description: >-
                      Affinity of the pods. Without a podAntiAffinity each member needs a node of its
                      own.
                    nullable: true
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  backup:
                    description: Continuous backup of all tenants.
                    nullable: true
                    properties:
                      credentialsSecretName:
                        description: >-
                          Secret in the operator's namespace with variables for the store, such as
                          AWS_ACCESS_KEY_ID.
                        nullable: true
                        type: string
                      keySecretName:
                        description: |-
                          Secret in the operator's namespace whose entry "key" encrypts the backup. The operator keeps
                          every key that it has seen there in the Secret tenure-NAME-kept-keys.
                        type: string
                      url:
                        description: s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH.
                        pattern: ^(s3|gs|az)://.+
                        type: string
                    required:
                    - keySecretName
                    - url
                    type: object
                  bootstrap:
                    description: |-
                      How the cell is founded when no volume has its data. It has no effect otherwise. Only
                      {source: Backup} counts for more than one loss.
                    nullable: true
                    properties:
                      backup:
                        description: "Where the backup is, such as a replica of the bucket. Default: the cell's own place."
                        nullable: true
                        properties:
                          credentialsSecretName:
                            description: >-
                              Secret in the operator's namespace with variables for the store, such as
                              AWS_ACCESS_KEY_ID.
                            nullable: true
                            type: string
                          keySecretName:
                            description: |-
                              Secret in the operator's namespace whose entry "key" encrypts the backup. The operator keeps
                              every key that it has seen there in the Secret tenure-NAME-kept-keys.
                            type: string
                          url:
                            description: s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH.
                            pattern: ^(s3|gs|az)://.+
                            type: string
                        required:
                        - keySecretName
                        - url
                        type: object
                      folder:
                        description: "The lost cell's folder in the backup. Default: status.backupFolder, or the only one there."
                        nullable: true
                        pattern: ^[0-9A-Za-z][-0-9A-Za-z_.]*/?$
                        type: string
                      source:
                        description: "Backup: all tenants of a lost cell come back. Empty: the cell begins without tenants."
                        enum:
                        - Backup
                        - Empty
                        type: string
                      time:
                        description: "The second as of which the tenants come back. Default: the newest."
                        format: date-time
                        nullable: true
                        type: string
                    required:
                    - source
                    type: object
                    x-kubernetes-validations:
                    - message: a time needs a folder
                      rule: "!has(self.time) || has(self.folder)"
                    - message: an empty cell needs no backup
                      rule: self.source == 'Backup' || !has(self.folder) && !has(self.backup)
                  clientService:
                    description: The Service tenure-NAME-client, which leads to the members that are ready.
                    nullable: true
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Annotations of the Service.
                        nullable: true
                        type: object
                      labels:
                        additionalProperties:
                          type: string
                        description: Labels of the Service.
                        nullable: true
                        type: object
                      loadBalancerSourceRanges:
                        description: Networks that may use its load balancer.
                        items:
                          type: string
                        nullable: true
                        type: array
                      trafficDistribution:
                        description: >-
                          As in a Service. PreferClose leads a client to a ready member of its own zone,
                          if any.
                        nullable: true
                        type: string
                      type:
                        description: "Default: ClusterIP."
                        nullable: true
                        pattern: ^(ClusterIP|NodePort|LoadBalancer)$
                        type: string
                    type: object
                  extraArgs:
                    default: []
                    description: Further flags of tenured.
                    items:
                      type: string
                    type: array
                  extraVolumeMounts:
                    description: Their mounts in the members' container.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    nullable: true
                    type: array
                  extraVolumes:
                    description: Further volumes of the pods, as in a pod's spec.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    nullable: true
                    type: array
                  holdClusterVersion:
                    description: |-
                      Keeps the cluster version after an upgrade, so that the older version can be set again. A
                      change restarts the members.
                    nullable: true
                    type: boolean
                  image:
                    description: Repository of the image, without a tag.
                    minLength: 1
                    type: string
                  imagePullSecrets:
                    default: []
                    description: Secrets in the operator's namespace for pulling the image.
                    items:
                      type: string
                    type: array
                  members:
                    default: 3
                    description: Voting members. Each needs a node of its own.
                    enum:
                    - 1
                    - 3
                    - 5
                    format: int32
                    type: integer
                  minReadySeconds:
                    default: 30
                    description: |-
                      How long all members must be ready before one is stopped. The operator also waits
                      while clients are returning to a restarted member.
                    format: int32
                    maximum: 2147483647.0
                    minimum: 0.0
                    type: integer
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: Labels of the nodes that may run members.
                    nullable: true
                    type: object
                  paused:
                    default: false
                    description: The operator only reports, so that a person can repair the cell.
                    type: boolean
                  podAnnotations:
                    additionalProperties:
                      type: string
                    description: Annotations of the pods.
                    nullable: true
                    type: object
                  podLabels:
                    additionalProperties:
                      type: string
                    description: Further labels of the pods.
                    nullable: true
                    type: object
                  podSecurityContext:
                    description: |-
                      Replaces the pods' securityContext, which has the user and fsGroup 65532. Members need an
                      fsGroup, from here or from the cluster, to read their Secrets.
                    nullable: true
                    type: object
                    x-kubernetes-map-type: atomic
                    x-kubernetes-preserve-unknown-fields: true
                  priorityClassName:
                    description: "PriorityClass of the pods, or \"\" for none. Default: tenure-critical, if that class exists."
                    nullable: true
                    type: string
                  resources:
                    description: |-
                      Resources of each member. Make the request of memory equal to its limit, and set no CPU
                      limit. Default: a request of 1 CPU, and 4Gi as request and limit. A cell keeps the default
                      that it began with: a limit of 1 CPU from 0.4.0, or 2Gi and 8Gi from 0.3.0.
                    nullable: true
                    properties:
                      claims:
                        description: |-
                          Claims lists the names of resources, defined in spec.resourceClaims, that are used by this container.

                          This is an alpha field and requires enabling the DynamicResourceAllocation feature gate.

                          This field is immutable. It can only be set for containers.
                        items:
                          description: ResourceClaim references one entry in PodSpec.ResourceClaims.
                          properties:
                            name:
                              description: >-
                                Name must match the name of one entry in pod.spec.resourceClaims of the Pod
                                where this field is used. It makes that resource available inside a container.
                              type: string
                            request:
                              description: >-
                                Request is the name chosen for a request in the referenced claim. If empty,
                                everything from the claim is made available, otherwise only the result of this
                                request.
                              type: string
                          required:
                          - name
                          type: object
                        type: array
                      limits:
                        additionalProperties:
                          description: |-
                            Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.

                            The serialization format is:

                            ``` <quantity>        ::= <signedNumber><suffix>

                            	(Note that <suffix> may be empty, from the "" case in <decimalSI>.)

                            <digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= "+" | "-" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei

                            	(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)

                            <decimalSI>       ::= m | "" | k | M | G | T | P | E

                            	(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)

                            <decimalExponent> ::= "e" <signedNumber> | "E" <signedNumber> ```

                            No matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.

                            When a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.

                            Before serializing, Quantity will be put in "canonical form". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:

                            - No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.

                            The sign will be omitted unless the number is negative.

                            Examples:

                            - 1.5 will be serialized as "1500m" - 1.5Gi will be serialized as "1536Mi"

                            Note that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.

                            Non-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)

                            This format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation.
                          x-kubernetes-int-or-string: true
                        description: "Limits describes the maximum amount of compute resources allowed. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/"
                        type: object
                      requests:
                        additionalProperties:
                          description: |-
                            Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.

                            The serialization format is:

                            ``` <quantity>        ::= <signedNumber><suffix>

                            	(Note that <suffix> may be empty, from the "" case in <decimalSI>.)

                            <digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= "+" | "-" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei

                            	(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)

                            <decimalSI>       ::= m | "" | k | M | G | T | P | E

                            	(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)

                            <decimalExponent> ::= "e" <signedNumber> | "E" <signedNumber> ```

                            No matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.

                            When a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.

                            Before serializing, Quantity will be put in "canonical form". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:

                            - No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.

                            The sign will be omitted unless the number is negative.

                            Examples:

                            - 1.5 will be serialized as "1500m" - 1.5Gi will be serialized as "1536Mi"

                            Note that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.

                            Non-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)

                            This format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation.
                          x-kubernetes-int-or-string: true
                        description: "Requests describes the minimum amount of compute resources required. If Requests is omitted for a container, it defaults to Limits if that is explicitly specified, otherwise to an implementation-defined value. Requests cannot exceed Limits. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/"
                        type: object
                    type: object
                    x-kubernetes-map-type: atomic
                  serverNames:
                    description: Further host names and IP addresses in the members' certificate for clients.
                    items:
                      pattern: ^([*][.])?[-0-9A-Za-z.:]{1,253}$
                      type: string
                    maxItems: 64
                    nullable: true
                    type: array
                  serviceAccountName:
                    description: >-
                      An existing ServiceAccount for the pods, such as one that may use the backup's
                      store.
                    nullable: true
                    type: string
                  storage:
                    description: Each member's volume.
                    properties:
                      size:
                        description: Size, such as 100Gi. Smaller volumes are expanded or replaced. Larger ones stay.
                        maxLength: 16
                        pattern: ^[1-9][0-9]*([.][0-9]+)?[MGT]i?$
                        type: string
                      storageClassName:
                        description: "Volumes of another class are replaced. Default: the cluster's default class."
                        maxLength: 253
                        nullable: true
                        pattern: ^[-a-z0-9.]*$
                        type: string
                    required:
                    - size
                    type: object
                  tolerations:
                    description: Tolerations of the pods.
                    items:
                      description: >-
                        The pod this Toleration is attached to tolerates any taint that matches the
                        triple <key,value,effect> using the matching operator <operator>.
                      properties:
                        effect:
                          description: >-
                            Effect indicates the taint effect to match. Empty means match all taint
                            effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                          type: string
                        key:
                          description: >-
                            Key is the taint key that the toleration applies to. Empty means match all
                            taint keys. If the key is empty, operator must be Exists; this combination means to
                            match all values and all keys.
                          type: string
                        operator:
                          description: >-
                            Operator represents a key's relationship to the value. Valid operators are
                            Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so
                            that a pod can tolerate all taints of a particular category.
                          type: string
                        tolerationSeconds:
                          description: >-
                            TolerationSeconds represents the period of time the toleration (which must be
                            of effect NoExecute, otherwise this field is ignored) tolerates the taint. By
                            default, it is not set, which means tolerate the taint forever (do not evict). Zero
                            and negative values will be treated as 0 (evict immediately) by the system.
                          format: int64
                          type: integer
                        value:
                          description: >-
                            Value is the taint value the toleration matches to. If the operator is Exists,
                            the value should be empty, otherwise just a regular string.
                          type: string
                      type: object
                    nullable: true
                    type: array
                  topologySpreadConstraints:
                    description: "Spread of the pods. Default: over zones, as zoneSpread says."
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    nullable: true
                    type: array
                  version:
                    description: Tag of the image, or TAG@DIGEST.
                    minLength: 1
                    type: string
                  zoneSpread:
                    description: |-
                      Required: no zone gets a majority, and a member of a crowded zone is replaced in another.
                      Preferred: the members stay where they are. Default: Required for a Cell that has begun in
                      three zones. It has no effect beside topologySpreadConstraints.
                    enum:
                    - Required
                    - Preferred
                    - null
                    nullable: true
                    type: string
                required:
                - image
                - storage
                - version
                type: object
                x-kubernetes-validations:
                - message: to found the cell from a backup, set backup
                  rule: "!has(self.bootstrap) || self.bootstrap.source == 'Empty' || has(self.bootstrap.backup) || has(self.backup)"
              maxLimits:
                default: {}
                description: |-
                  The highest limits that a Tenant of the cell may choose. With any of them, no Tenant may
                  set a rate to none, unless this field does.
                properties:
                  connections:
                    description: "Open connections, on each member. Further ones are closed. Default: three quarters of what a listener for all tenants accepts, with `none` too."
                    maxLength: 24
                    nullable: true
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: want a number above 0, such as 500, 20M or 1.5Gi, or none
                      rule: "type(self) == int ? self > 0 : self.matches('^(none|[0-9]+([.][0-9]+)?([kKMGT]|[KMGT]i)?B?)$')"
                  leases:
                    description: "Leases that exist. Further ones are refused. Default: 1000000, with `none` too."
                    maxLength: 24
                    nullable: true
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: want a number above 0, such as 500, 20M or 1.5Gi, or none
                      rule: "type(self) == int ? self > 0 : self.matches('^(none|[0-9]+([.][0-9]+)?([kKMGT]|[KMGT]i)?B?)$')"
                  requestBytes:
                    description: "Size of one write request. Larger ones are refused. Default: --max-request-bytes of tenured, which is also the highest limit."
                    maxLength: 24
                    nullable: true
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: want a number above 0, such as 500, 20M or 1.5Gi, or none
                      rule: "type(self) == int ? self > 0 : self.matches('^(none|[0-9]+([.][0-9]+)?([kKMGT]|[KMGT]i)?B?)$')"
                  requestBytesPerSecond:
                    description: "Bytes received per second, on each member. Beyond it connections are read more slowly, and requests wait or are refused. Default: no limit."
                    maxLength: 24
                    nullable: true
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: want a number above 0, such as 500, 20M or 1.5Gi, or none
                      rule: "type(self) == int ? self > 0 : self.matches('^(none|[0-9]+([.][0-9]+)?([kKMGT]|[KMGT]i)?B?)$')"
                  requestsPerSecond:
                    description: "Requests and messages on streams per second, on each member. Beyond it a request waits up to a second, then it is refused. Default: no limit."
                    maxLength: 24
                    nullable: true
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: want a number above 0, such as 500, 20M or 1.5Gi, or none
                      rule: "type(self) == int ? self > 0 : self.matches('^(none|[0-9]+([.][0-9]+)?([kKMGT]|[KMGT]i)?B?)$')"
                  responseBytesInFlight:
                    description: "Responses in memory that are not sent yet, on each member. Beyond it large reads wait. Default: 256MiB."
                    maxLength: 24
                    nullable: true
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: want a number above 0, such as 500, 20M or 1.5Gi, or none
                      rule: "type(self) == int ? self > 0 : self.matches('^(none|[0-9]+([.][0-9]+)?([kKMGT]|[KMGT]i)?B?)$')"
                  responseBytesPerSecond:
                    description: "Bytes of responses and events sent per second, on each member. Beyond it they are sent later, none is refused. Default: no limit."
                    maxLength: 24
                    nullable: true
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: want a number above 0, such as 500, 20M or 1.5Gi, or none
                      rule: "type(self) == int ? self > 0 : self.matches('^(none|[0-9]+([.][0-9]+)?([kKMGT]|[KMGT]i)?B?)$')"
                  storedBytes:
                    description: "Stored data, old versions included until they are compacted. Beyond it writes are refused until it is smaller. Default: --quota-backend-bytes of tenured."
                    maxLength: 24
                    nullable: true
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: want a number above 0, such as 500, 20M or 1.5Gi, or none
                      rule: "type(self) == int ? self > 0 : self.matches('^(none|[0-9]+([.][0-9]+)?([kKMGT]|[KMGT]i)?B?)$')"
                  streams:
                    description: "Requests open at the same time, streams for watches and leases included, on each member. Further ones are refused. Default: 20000."
                    maxLength: 24
                    nullable: true
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: want a number above 0, such as 500, 20M or 1.5Gi, or none
                      rule: "type(self) == int ? self > 0 : self.matches('^(none|[0-9]+([.][0-9]+)?([kKMGT]|[KMGT]i)?B?)$')"
                  watchers:
                    description: "Open watches, on each member. Further ones are canceled. A higher limit than the default has no effect. Default: 1000000."
                    maxLength: 24
                    nullable: true
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: want a number above 0, such as 500, 20M or 1.5Gi, or none
                      rule: "type(self) == int ? self > 0 : self.matches('^(none|[0-9]+([.][0-9]+)?([kKMGT]|[KMGT]i)?B?)$')"
                type: object
              maxPerNamespace:
                description: >-
                  The load from which on one namespace gets no further Tenants here. Its kept
                  tenants count.
                nullable: true
                properties:
                  storedBytes:
                    description: Data of all tenants, such as 200Gi.
                    nullable: true
                    pattern: ^[1-9][0-9]{0,5}([.][0-9]{1,3})?[kMGT]i?$
                    type: string
                  tenants:
                    description: Number of tenants.
                    format: int32
                    maximum: 2147483647.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                type: object
              namespaceSelector:
                description: "The namespaces whose Tenants may come into the cell. Default: all."
                nullable: true
                properties:
                  matchExpressions:
                    description: >-
                      matchExpressions is a list of label selector requirements. The requirements are
                      ANDed.
                    items:
                      description: >-
                        A label selector requirement is a selector that contains values, a key, and an
                        operator that relates the key and values.
                      properties:
                        key:
                          description: key is the label key that the selector applies to.
                          type: string
                        operator:
                          description: >-
                            operator represents a key's relationship to a set of values. Valid operators
                            are In, NotIn, Exists and DoesNotExist.
                          type: string
                        values:
                          description: >-
                            values is an array of string values. If the operator is In or NotIn, the values
                            array must be non-empty. If the operator is Exists or DoesNotExist, the values
                            array must be empty. This array is replaced during a strategic merge patch.
                          items:
                            type: string
                          type: array
                      required:
                      - key
                      - operator
                      type: object
                    type: array
                  matchLabels:
                    additionalProperties:
                      type: string
                    description: >-
                      matchLabels is a map of {key,value} pairs. A single {key,value} in the
                      matchLabels map is equivalent to an element of matchExpressions, whose key field is
                      "key", the operator is "In", and the values array contains only "value". The
                      requirements are ANDed.
                    type: object
                type: object
                x-kubernetes-map-type: atomic
            type: object
            x-kubernetes-validations:
            - message: set either managed or external
              rule: has(self.managed) != has(self.external)
            - message: a cell stays managed or external
              rule: has(self.managed) == has(oldSelf.managed)
          status:
            default:
              observedGeneration: -1
            description: What the operator saw last.
            nullable: true
            properties:
              address:
                description: The URLs that tenurectl cell access has set.
                items:
                  type: string
                nullable: true
                type: array
              applied:
                description: >-
                  The fields of the spec that the operator has set in the cell, and takes back
                  with them.
                items:
                  type: string
                nullable: true
                type: array
              backupFolder:
                description: The folder of the backup that the cell writes.
                nullable: true
                type: string
              capacity:
                description: How full the cell is.
                nullable: true
                properties:
                  diskFreeBytes:
                    description: Free space of the member that answered, to within a twentieth.
                    format: int64
                    type: integer
                  storedBytes:
                    description: Data of all tenants.
                    format: int64
                    type: integer
                  tenants:
                    description: Tenants of the cell, with default and others that have no object.
                    format: int64
                    type: integer
                  tenantsMax:
                    description: The most tenants that the cell takes.
                    format: int64
                    type: integer
                required:
                - diskFreeBytes
                - storedBytes
                - tenants
                - tenantsMax
                type: object
              clients:
                description: >-
                  What Tenants are given. It changes once the members have the certificates for
                  it.
                nullable: true
                properties:
                  caBundle:
                    description: The cell's CAs in PEM. The first one signs.
                    type: string
                  caBundleTime:
                    description: Since when the members have these CAs.
                    format: date-time
                    nullable: true
                    type: string
                  endpoints:
                    description: URLs for the Secrets of a managed cell's Tenants.
                    items:
                      type: string
                    nullable: true
                    type: array
                  stableEndpoints:
                    description: URLs for Kamaji, which stay when the members change.
                    items:
                      type: string
                    nullable: true
                    type: array
                required:
                - caBundle
                type: object
              clusterId:
                description: In hexadecimal. The names of the cell's folders in its backup begin with it.
                nullable: true
                type: string
              conditions:
                default: []
                description: |-
                  Ready: the cell serves. Progressing: a managed cell differs from its spec. Others are
                  Founded, BackupCurrent, MembersAgree, SurvivesZoneLoss, Full, Damaged, VolumesKept, Drained,
                  Degraded, ReplacingCa, Reconciling and Stalled.
                items:
                  description: >-
                    Condition contains details for one aspect of the current state of this API
                    Resource.
                  properties:
                    lastTransitionTime:
                      description: >-
                        lastTransitionTime is the last time the condition transitioned from one status
                        to another. This should be when the underlying condition changed.  If that is not
                        known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: >-
                        message is a human readable message indicating details about the transition.
                        This may be an empty string.
                      type: string
                    observedGeneration:
                      description: >-
                        observedGeneration represents the .metadata.generation that the condition was
                        set based upon. For instance, if .metadata.generation is currently 12, but the
                        .status.conditions[x].observedGeneration is 9, the condition is out of date with
                        respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: >-
                        reason contains a programmatic identifier indicating the reason for the
                        condition's last transition. Producers of specific condition types may define expected
                        values and meanings for this field, and whether the values are considered a
                        guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              defaultCapacity:
                description: >-
                  The tenants that the members' resources suit. Not set for a cell that 0.4.0 has
                  founded.
                format: int64
                nullable: true
                type: integer
              kept:
                description: Tenants whose Tenant was deleted with the policy Keep.
                nullable: true
                properties:
                  items:
                    description: The largest ones, up to 500.
                    items:
                      properties:
                        name:
                          description: Name of that Tenant.
                          type: string
                        nameInCell:
                          description: The name for tenurectl.
                          type: string
                        namespace:
                          description: Namespace of the Tenant that would adopt it.
                          type: string
                        storedBytes:
                          description: Its data.
                          format: int64
                          type: integer
                      required:
                      - name
                      - nameInCell
                      - namespace
                      - storedBytes
                      type: object
                    type: array
                  tenants:
                    description: How many there are.
                    format: int64
                    type: integer
                required:
                - items
                - tenants
                type: object
              leader:
                description: Name of the leading member.
                nullable: true
                type: string
              members:
                default: []
                description: Voters and learners.
                items:
                  properties:
                    id:
                      description: In hexadecimal, as etcdctl prints it.
                      type: string
                    learner:
                      description: The member has no vote.
                      type: boolean
                    name:
                      description: Empty until the member has started.
                      type: string
                    up:
                      description: The member answers.
                      type: boolean
                    zone:
                      description: That of its node, or its --zone.
                      nullable: true
                      type: string
                  required:
                  - id
                  - learner
                  - name
                  - up
                  type: object
                type: array
              observedGeneration:
                description: The generation of the spec that the conditions tell of.
                format: int64
                nullable: true
                type: integer
              occupancy:
                description: The tenants beside default, and the most that are placed here, such as 28/30.
                nullable: true
                type: string
              usedBootstrap:
                description: >-
                  A hash of a spec.managed.bootstrap beside which the cell has served. It does
                  not act again.
                nullable: true
                type: string
              version:
                description: Release of the member that answered.
                nullable: true
                type: string
              votersUp:
                description: >-
                  Voters that answer and all voters, such as 2/3. Those that a managed cell lacks
                  count too.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: CellObject
        type: object
        x-kubernetes-validations:
        - message: want a name of up to 40 of a-z, 0-9 and -, other than operator
          rule: >-
            self.metadata.name.matches('^[a-z0-9-]{1,40}$') && self.metadata.name !=
            'operator'
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    helm.sh/resource-policy: keep
    kustomize.toolkit.fluxcd.io/prune: disabled
  name: tenants.tenure.dev
spec:
  group: tenure.dev
  names:
    categories:
    - tenure
    kind: Tenant
    plural: tenants
    shortNames:
    - tten
    singular: tenant
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=='Ready')].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=='Ready')].reason
      name: Reason
      type: string
    - jsonPath: .status.cell
      name: Cell
      type: string
    - jsonPath: .status.usage.keys
      name: Keys
      type: integer
    - jsonPath: .status.usage.storedBytes
      name: Bytes
      type: integer
    - jsonPath: .status.secretName
      name: Secret
      type: string
    - jsonPath: .status.movingTo
      name: Moving to
      priority: 1
      type: string
    - jsonPath: .status.operation.phase
      name: Phase
      priority: 1
      type: string
    - jsonPath: .status.nameInCell
      name: In cell
      priority: 1
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A virtual etcd in a Cell.
        properties:
          spec:
            default: {}
            description: What the tenant is to be.
            properties:
              cell:
                description: Name of the Cell. A change moves the tenant, if both Cells have allowMoves.
                nullable: true
                pattern: ^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$
                type: string
              cellSelector:
                description: "A new tenant goes to the matching Cell with the fewest tenants. Default: all Cells match."
                nullable: true
                properties:
                  matchExpressions:
                    description: >-
                      matchExpressions is a list of label selector requirements. The requirements are
                      ANDed.
                    items:
                      description: >-
                        A label selector requirement is a selector that contains values, a key, and an
                        operator that relates the key and values.
                      properties:
                        key:
                          description: key is the label key that the selector applies to.
                          type: string
                        operator:
                          description: >-
                            operator represents a key's relationship to a set of values. Valid operators
                            are In, NotIn, Exists and DoesNotExist.
                          type: string
                        values:
                          description: >-
                            values is an array of string values. If the operator is In or NotIn, the values
                            array must be non-empty. If the operator is Exists or DoesNotExist, the values
                            array must be empty. This array is replaced during a strategic merge patch.
                          items:
                            type: string
                          type: array
                      required:
                      - key
                      - operator
                      type: object
                    type: array
                  matchLabels:
                    additionalProperties:
                      type: string
                    description: >-
                      matchLabels is a map of {key,value} pairs. A single {key,value} in the
                      matchLabels map is equivalent to an element of matchExpressions, whose key field is
                      "key", the operator is "In", and the values array contains only "value". The
                      requirements are ANDed.
                    type: object
                type: object
                x-kubernetes-map-type: atomic
              credentials:
                default: {}
                description: The Secret for a kube-apiserver.
                properties:
                  expirationSeconds:
                    description: |-
                      Life of a certificate. It is renewed after two thirds of that. Default: 90 days. A cell
                      signs for ten years at most. Give at least 600, because a kubelet is slow to update a pod.
                    format: int32
                    maximum: 2147483647.0
                    minimum: 15.0
                    nullable: true
                    type: integer
                  mountPath:
                    description: "Directory that the Secret's apiserver-flags name. Default: /etc/kubernetes/pki/tenure."
                    maxLength: 1024
                    nullable: true
                    pattern: ^/[-A-Za-z0-9_./]*$
                    type: string
                  secretName:
                    description: "Name of the Secret, in this namespace. Default: NAME-etcd."
                    nullable: true
                    pattern: ^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$
                    type: string
                  secrets:
                    description: >-
                      Further Secrets with the same certificate, in the shape that a host of control
                      planes wants.
                    items:
                      properties:
                        form:
                          description: The host that is to read the Secret.
                          enum:
                          - ClusterAPI
                          - HyperShift
                          - vCluster
                          - k3s
                          - RKE2
                          - k0s
                          - kcp
                          - null
                          nullable: true
                          type: string
                        keys:
                          additionalProperties:
                            enum:
                            - ca.crt
                            - tls.crt
                            - tls.key
                            - endpoints
                            - address
                            type: string
                          description: |-
                            Your own names for the Secret's keys, each with its content. The content address is the one
                            URL that leads to all members.
                          maxProperties: 16
                          nullable: true
                          type: object
                        name:
                          description: Name of the Secret. For the form ClusterAPI it is the name of the Cluster.
                          maxLength: 253
                          pattern: ^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$
                          type: string
                      required:
                      - name
                      type: object
                      x-kubernetes-validations:
                      - message: set either form or keys
                        rule: has(self.form) != has(self.keys)
                    maxItems: 8
                    type: array
                  user:
                    description: "The etcd user that the certificate names, if the tenant has users. Default: root."
                    maxLength: 64
                    minLength: 1
                    nullable: true
                    type: string
                type: object
              deletionPolicy:
                default: Keep
                description: What happens to the data when this object is deleted.
                enum:
                - Keep
                - Delete
                type: string
              kamaji:
                description: Offers the tenant to Kamaji as a DataStore.
                nullable: true
                properties:
                  afterErasure:
                    description: |-
                      What happens after Kamaji has deleted the control plane and erased its keys. Default: no
                      further plane gets in.
                    nullable: true
                    properties:
                      action:
                        description: |-
                          Restore: the keys and the saved Secrets return as they were just before. BeginEmpty: the
                          tenant is deleted, and the Tenant gets a new one with another status.nameInCell.
                        enum:
                        - Restore
                        - BeginEmpty
                        type: string
                      revision:
                        description: >-
                          The erasure that is meant, as the condition Ready names it. A later one needs a
                          new choice.
                        format: int64
                        type: integer
                    required:
                    - action
                    - revision
                    type: object
                  dataStoreName:
                    description: "Name of the DataStore. Default: NAMESPACE-NAME."
                    maxLength: 253
                    nullable: true
                    pattern: ^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$
                    type: string
                  historySeconds:
                    default: 300
                    description: "The cell compacts older history, because Kamaji's kube-apiservers do not. 0: never."
                    format: int32
                    maximum: 2147483647.0
                    minimum: 0.0
                    type: integer
                type: object
                x-kubernetes-validations:
                - message: dataStoreName is immutable
                  rule: >-
                    has(self.dataStoreName) == has(oldSelf.dataStoreName) &&
                    (!has(self.dataStoreName) || self.dataStoreName == oldSelf.dataStoreName)
              labels:
                additionalProperties:
                  type: string
                default: {}
                description: >-
                  Labels of the tenant in its cell. The operator adds some that begin with
                  tenure.dev/.
                maxProperties: 62
                type: object
              limits:
                default: {}
                description: |-
                  Limits that replace the cell's. A rate of none also lets the tenant slow its neighbours
                  down.
                properties:
                  connections:
                    description: "Open connections, on each member. Further ones are closed. Default: three quarters of what a listener for all tenants accepts, with `none` too."
                    maxLength: 24
                    nullable: true
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: want a number above 0, such as 500, 20M or 1.5Gi, or none
                      rule: "type(self) == int ? self > 0 : self.matches('^(none|[0-9]+([.][0-9]+)?([kKMGT]|[KMGT]i)?B?)$')"
                  leases:
                    description: "Leases that exist. Further ones are refused. Default: 1000000, with `none` too."
                    maxLength: 24
                    nullable: true
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: want a number above 0, such as 500, 20M or 1.5Gi, or none
                      rule: "type(self) == int ? self > 0 : self.matches('^(none|[0-9]+([.][0-9]+)?([kKMGT]|[KMGT]i)?B?)$')"
                  requestBytes:
                    description: "Size of one write request. Larger ones are refused. Default: --max-request-bytes of tenured, which is also the highest limit."
                    maxLength: 24
                    nullable: true
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: want a number above 0, such as 500, 20M or 1.5Gi, or none
                      rule: "type(self) == int ? self > 0 : self.matches('^(none|[0-9]+([.][0-9]+)?([kKMGT]|[KMGT]i)?B?)$')"
                  requestBytesPerSecond:
                    description: "Bytes received per second, on each member. Beyond it connections are read more slowly, and requests wait or are refused. Default: no limit."
                    maxLength: 24
                    nullable: true
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: want a number above 0, such as 500, 20M or 1.5Gi, or none
                      rule: "type(self) == int ? self > 0 : self.matches('^(none|[0-9]+([.][0-9]+)?([kKMGT]|[KMGT]i)?B?)$')"
                  requestsPerSecond:
                    description: "Requests and messages on streams per second, on each member. Beyond it a request waits up to a second, then it is refused. Default: no limit."
                    maxLength: 24
                    nullable: true
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: want a number above 0, such as 500, 20M or 1.5Gi, or none
                      rule: "type(self) == int ? self > 0 : self.matches('^(none|[0-9]+([.][0-9]+)?([kKMGT]|[KMGT]i)?B?)$')"
                  responseBytesInFlight:
                    description: "Responses in memory that are not sent yet, on each member. Beyond it large reads wait. Default: 256MiB."
                    maxLength: 24
                    nullable: true
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: want a number above 0, such as 500, 20M or 1.5Gi, or none
                      rule: "type(self) == int ? self > 0 : self.matches('^(none|[0-9]+([.][0-9]+)?([kKMGT]|[KMGT]i)?B?)$')"
                  responseBytesPerSecond:
                    description: "Bytes of responses and events sent per second, on each member. Beyond it they are sent later, none is refused. Default: no limit."
                    maxLength: 24
                    nullable: true
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: want a number above 0, such as 500, 20M or 1.5Gi, or none
                      rule: "type(self) == int ? self > 0 : self.matches('^(none|[0-9]+([.][0-9]+)?([kKMGT]|[KMGT]i)?B?)$')"
                  storedBytes:
                    description: "Stored data, old versions included until they are compacted. Beyond it writes are refused until it is smaller. Default: --quota-backend-bytes of tenured."
                    maxLength: 24
                    nullable: true
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: want a number above 0, such as 500, 20M or 1.5Gi, or none
                      rule: "type(self) == int ? self > 0 : self.matches('^(none|[0-9]+([.][0-9]+)?([kKMGT]|[KMGT]i)?B?)$')"
                  streams:
                    description: "Requests open at the same time, streams for watches and leases included, on each member. Further ones are refused. Default: 20000."
                    maxLength: 24
                    nullable: true
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: want a number above 0, such as 500, 20M or 1.5Gi, or none
                      rule: "type(self) == int ? self > 0 : self.matches('^(none|[0-9]+([.][0-9]+)?([kKMGT]|[KMGT]i)?B?)$')"
                  watchers:
                    description: "Open watches, on each member. Further ones are canceled. A higher limit than the default has no effect. Default: 1000000."
                    maxLength: 24
                    nullable: true
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: want a number above 0, such as 500, 20M or 1.5Gi, or none
                      rule: "type(self) == int ? self > 0 : self.matches('^(none|[0-9]+([.][0-9]+)?([kKMGT]|[KMGT]i)?B?)$')"
                type: object
              saveSecrets:
                description: |-
                  Saves the control plane's own Secrets inside the tenant, sealed with the operator's Secret
                  tenure-sealing-key. A Tenant that gets this data later creates them again. For Kamaji {} is
                  enough.
                nullable: true
                properties:
                  names:
                    description: >-
                      Secrets of this namespace. Those of a TenantControlPlane are saved without
                      being named.
                    items:
                      pattern: ^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$
                      type: string
                    maxItems: 32
                    type: array
                type: object
                x-kubernetes-map-type: atomic
              source:
                description: |-
                  The tenant begins as a copy of another one of this namespace. Remove the field once the
                  Tenant is ready. Default: it begins empty.
                nullable: true
                properties:
                  nameInCell:
                    description: >-
                      A tenant without an object. Its label tenure.dev/namespace must name this
                      namespace.
                    nullable: true
                    pattern: ^[a-z0-9-]{1,63}$
                    type: string
                  revision:
                    description: "Copies the source at this revision, from a backup if it is compacted. Default: its newest."
                    format: int64
                    minimum: 1.0
                    nullable: true
                    type: integer
                  tenant:
                    description: A Tenant of this namespace.
                    nullable: true
                    pattern: ^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$
                    type: string
                  time:
                    description: Restores the source from a backup, as it was at this second.
                    format: date-time
                    nullable: true
                    pattern: "[Tt][0-9:]{8}([.,][0-9]{1,9})?[-+Zz]"
                    type: string
                type: object
                x-kubernetes-validations:
                - message: set either tenant or nameInCell
                  rule: has(self.tenant) != has(self.nameInCell)
                - message: set revision or time, not both
                  rule: "!has(self.revision) || !has(self.time)"
              state:
                default: Active
                description: |-
                  ReadOnly refuses writes that add data. Suspended refuses connections. Active does not end
                  a suspension that the platform has made.
                enum:
                - Active
                - ReadOnly
                - Suspended
                type: string
            type: object
            x-kubernetes-validations:
            - message: set cell or cellSelector, not both
              rule: "!has(self.cell) || !has(self.cellSelector)"
            - message: "kamaji cannot be added or removed; if the manifest has kamaji: {}, write kamaji: {historySeconds: 300}"
              rule: has(self.kamaji) == has(oldSelf.kamaji)
          status:
            default:
              observedGeneration: -1
            description: What the operator saw last.
            nullable: true
            properties:
              abandonedCells:
                description: |-
                  Cells that were down when a move to them was cancelled. Their copies are still to be
                  deleted.
                items:
                  type: string
                nullable: true
                type: array
              adopted:
                description: The data was there before this object. Not set by version 0.1.0.
                nullable: true
                type: boolean
              backupFolders:
                description: |-
                  The folders of backups that have data of an earlier Tenant of this name. Only set until the
                  Tenant has a Cell.
                items:
                  properties:
                    cells:
                      description: The Cells through which the folder was read.
                      items:
                        type: string
                      type: array
                    name:
                      description: The folder's name in its store.
                      type: string
                  required:
                  - cells
                  - name
                  type: object
                nullable: true
                type: array
              cell:
                description: The Cell that has the tenant, or is about to.
                nullable: true
                type: string
              conditions:
                default: []
                description: |-
                  Ready: the tenant and its Secret are as the spec says, and the tenant has no alarm.
                  Reconciling: work is under way. Stalled: a person has to act. BackupCurrent and
                  SecretsSaved: what a restore would bring back.
                items:
                  description: >-
                    Condition contains details for one aspect of the current state of this API
                    Resource.
                  properties:
                    lastTransitionTime:
                      description: >-
                        lastTransitionTime is the last time the condition transitioned from one status
                        to another. This should be when the underlying condition changed.  If that is not
                        known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: >-
                        message is a human readable message indicating details about the transition.
                        This may be an empty string.
                      type: string
                    observedGeneration:
                      description: >-
                        observedGeneration represents the .metadata.generation that the condition was
                        set based upon. For instance, if .metadata.generation is currently 12, but the
                        .status.conditions[x].observedGeneration is 9, the condition is out of date with
                        respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: >-
                        reason contains a programmatic identifier indicating the reason for the
                        condition's last transition. Producers of specific condition types may define expected
                        values and meanings for this field, and whether the values are considered a
                        guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              dataStoreName:
                description: Kamaji's DataStore.
                nullable: true
                type: string
              formerCells:
                description: Cells that the tenant has left, and that still proxy its clients.
                items:
                  type: string
                nullable: true
                type: array
              formerSecrets:
                description: Earlier contents of those Secrets that the tenant keeps, the oldest first.
                items:
                  properties:
                    cause:
                      description: |-
                        Replaced: a Secret was created anew with other content. Rotated: a Secret was changed.
                        Unreadable: the operator could not open what was saved. Discarded: a person chose others.
                      enum:
                      - Replaced
                      - Rotated
                      - Unreadable
                      - Discarded
                      type: string
                    id:
                      description: The Tenant's annotation tenure.dev/secrets=restore-ID brings these Secrets back.
                      type: string
                    time:
                      description: When other content was saved in their place.
                      format: date-time
                      type: string
                  required:
                  - cause
                  - id
                  - time
                  type: object
                nullable: true
                type: array
              formerTenant:
                description: The tenant that BeginEmpty has given up, until it is deleted.
                nullable: true
                properties:
                  cell:
                    description: The Cell that has it.
                    type: string
                  nameInCell:
                    description: Its name for tenurectl.
                    type: string
                required:
                - cell
                - nameInCell
                type: object
              forwardingHash:
                description: |-
                  A hash of the address and the CAs that those were given last, and one of the members and
                  the revocations until then.
                nullable: true
                type: string
              furtherSecretNames:
                description: The Secrets of credentials.secrets.
                items:
                  type: string
                nullable: true
                type: array
              kamaji:
                description: What a TenantControlPlane needs to find the tenant's data.
                nullable: true
                properties:
                  aliveRevision:
                    description: |-
                      The tenant's revision when its plane was last seen alive. A search for its erasure begins
                      there.
                    format: int64
                    nullable: true
                    type: integer
                  dataStoreSchema:
                    description: The prefix of the keys, for the plane's field of this name.
                    nullable: true
                    type: string
                  dataStoreUsername:
                    description: The user who has the prefix's role, for the plane's field of this name.
                    nullable: true
                    type: string
                  leavingTime:
                    description: >-
                      Since when one of those has migrated away, and keeps its access for its old
                      pods.
                    format: date-time
                    nullable: true
                    type: string
                  planes:
                    additionalProperties:
                      type: string
                    default: {}
                    description: The planes that have certificates for the tenant, each with its UID.
                    type: object
                    x-kubernetes-map-type: atomic
                  readTimeline:
                    description: The tenant's timeline when those were read. A restore changes it.
                    nullable: true
                    type: string
                type: object
              movingTo:
                description: The Cell that the tenant is moving to.
                nullable: true
                type: string
              nameInCell:
                description: >-
                  The tenant's name for tenurectl and in metrics. It is set once the tenant
                  exists.
                nullable: true
                type: string
              nextCompaction:
                description: Where the operator will compact next, in a cell that cannot do that itself.
                nullable: true
                properties:
                  revision:
                    description: A revision of the tenant.
                    format: int64
                    type: integer
                  seenTime:
                    description: When it was the newest.
                    format: date-time
                    type: string
                required:
                - revision
                - seenTime
                type: object
              observedGeneration:
                description: The generation of the spec that the conditions tell of.
                format: int64
                nullable: true
                type: integer
              operation:
                description: The copy, move or cleanup that is under way.
                nullable: true
                properties:
                  doneBytes:
                    description: Bytes that are written.
                    format: int64
                    nullable: true
                    type: integer
                  phase:
                    description: Queued, Failed, or the name of its present step.
                    type: string
                  totalBytes:
                    description: About how many there are.
                    format: int64
                    nullable: true
                    type: integer
                  type:
                    description: Copy, Move, Cancel or Forward.
                    type: string
                required:
                - phase
                - type
                type: object
              renewalTime:
                description: When the certificate in the Secret is replaced.
                format: date-time
                nullable: true
                type: string
              savedSecrets:
                description: The Secrets that are sealed inside the tenant.
                items:
                  type: string
                nullable: true
                type: array
              secretName:
                description: The Secret with the credentials.
                nullable: true
                type: string
              source:
                description: What is remembered of spec.source, so that the field can be removed.
                nullable: true
                properties:
                  hash:
                    description: A hash of the whole field.
                    type: string
                  nameInCell:
                    description: Its nameInCell.
                    nullable: true
                    type: string
                required:
                - hash
                type: object
              suspendedBy:
                description: |-
                  Who has suspended the tenant: Nobody, its Spec, a label of its Namespace, or an
                  Administrator. Not set by version 0.2.0.
                enum:
                - Nobody
                - Spec
                - Namespace
                - Administrator
                - null
                nullable: true
                type: string
              trusted:
                description: The CAs that the Secret has, of its Cell and the former ones.
                items:
                  properties:
                    caHash:
                      description: A hash of its status.clients.caBundle.
                      type: string
                    cell:
                      description: Name of the Cell.
                      type: string
                    time:
                      description: Since when the Secret has these CAs.
                      format: date-time
                      type: string
                  required:
                  - caHash
                  - cell
                  - time
                  type: object
                nullable: true
                type: array
              usage:
                description: What the tenant holds.
                nullable: true
                properties:
                  keys:
                    description: Keys that exist.
                    format: int64
                    type: integer
                  leases:
                    description: Leases that exist.
                    format: int64
                    type: integer
                  revision:
                    description: The newest revision.
                    format: int64
                    type: integer
                  storedBytes:
                    description: Bytes that count towards limits.storedBytes.
                    format: int64
                    type: integer
                required:
                - keys
                - leases
                - revision
                - storedBytes
                type: object
            type: object
        required:
        - spec
        title: TenantObject
        type: object
        x-kubernetes-validations:
        - message: >-
            source is immutable once the Tenant has a Cell, and can be removed only after
            the copy is made, because the tenant would begin empty
          rule: "has(self.spec.source) ? has(oldSelf.spec.source) && self.spec.source == oldSelf.spec.source || !has(oldSelf.status) || !has(oldSelf.status.cell) : !has(oldSelf.spec.source) || has(oldSelf.status) && has(oldSelf.status.nameInCell)"
    selectableFields:
    - jsonPath: .status.cell
    served: true
    storage: true
    subresources:
      status: {}
