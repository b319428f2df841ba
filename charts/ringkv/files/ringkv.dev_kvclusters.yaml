# Made by `kv-operator crds --write crds`; change operator/src/crd instead.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: kvclusters.ringkv.dev
spec:
  group: ringkv.dev
  names:
    categories:
    - ringkv
    kind: KvCluster
    plural: kvclusters
    shortNames:
    - kvc
    singular: kvcluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Every node serves and every partition has a leader
      jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - description: Nodes that serve, of those wanted
      jsonPath: .status.nodesReady
      name: Nodes
      type: string
    - description: Version of the formats that nodes write
      jsonPath: .status.clusterVersion
      name: Version
      type: integer
    - description: Number of zones that nodes are in
      jsonPath: .status.zones
      name: Zones
      type: integer
    - description: What is being done; nothing where it is empty
      jsonPath: .status.plan.step
      name: Plan
      type: string
    - description: Why it is ready or not
      jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - description: Time since the cluster was made
      jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A cluster of nodes that hold DynamoDB-compatible tables, replicated over zones.
        properties:
          spec:
            description: What a cluster should be. Everything but `nodes` has a default.
            properties:
              auth:
                description: |-
                  Whom the DynamoDB API serves. Default: on the local platform everyone on this machine; on Kubernetes who has the keys of the
                  Secret `<cluster>-credentials`, which the operator makes.
                properties:
                  mode:
                    description: |-
                      `None`: any signature passes. `Secret`: requests are signed with keys of the Secret named in `secretName`, which the
                      local platform does not have. Has no default.
                    enum:
                    - None
                    - Secret
                    type: string
                  secretName:
                    description: |-
                      Name of the Secret with the access keys, in the cluster's namespace; at most 253 characters. Needed with mode
                      `Secret`, refused with `None`. Has no default. Another pair of keys in it restarts all nodes, one by one; they accept the pair before
                      too, until another `restartedAt` restarts them again.
                    maxLength: 253
                    type: string
                required:
                - mode
                type: object
              background:
                description: How background work shares the nodes with client requests.
                properties:
                  guaranteedSharePercent:
                    description: |-
                      Percentage of time that each kind of background work may run while client requests are
                      delayed, from 1 to 100. Without contention, the work runs at full speed. A higher value
                      finishes the work sooner and raises the latency of a busy cluster. Default: 25.
                    format: int32
                    type: integer
                type: object
              disruption:
                description: What planned restarts may do.
                properties:
                  allowUnavailable:
                    description: |-
                      Whether partitions may be without a quorum while a node is restarted or evicted: with fewer than three copies the only way to
                      restart nodes, or to drain their workers. Default: false.
                    type: boolean
                type: object
              drainSeconds:
                description: |-
                  Seconds for which a node that is told to stop serves on, so that clients find the others; 0 to 3600. A node
                  takes it from its start. Default: 10.
                format: int32
                type: integer
              image:
                description: |-
                  The image that nodes run, at most 512 characters; on Kubernetes only. One without a tag, or with the tag `latest`, is pulled at each
                  start, which may bring another build. Default: the one that the operator came with.
                maxLength: 512
                type: string
              leaderZones:
                description: 'Zones that partitions'' leaders are kept in while a replica there is healthy; at most 20, of `zones`. Default: all.'
                items:
                  maxLength: 63
                  type: string
                maxItems: 20
                type: array
              maintenance:
                description: 'When planned work that disrupts may begin. Default: at any time.'
                properties:
                  windows:
                    description: The stretches of time, 1 to 20; it may begin while any of them is open. Has no default.
                    items:
                      description: A stretch of time that comes again each week.
                      properties:
                        days:
                          description: 'The days on which it opens, in UTC, of Mon, Tue, Wed, Thu, Fri, Sat and Sun; 1 to 7. Default: all.'
                          items:
                            description: A day of the week.
                            enum:
                            - Mon
                            - Tue
                            - Wed
                            - Thu
                            - Fri
                            - Sat
                            - Sun
                            type: string
                          maxItems: 7
                          type: array
                        duration:
                          description: How long it stays open, over midnight too, 1m to 24h, as `90m` or `2h`. Has no default.
                          maxLength: 16
                          type: string
                        start:
                          description: When it opens, as `22:30`, in UTC. Has no default.
                          maxLength: 16
                          type: string
                      required:
                      - duration
                      - start
                      type: object
                    maxItems: 20
                    type: array
                required:
                - windows
                type: object
              monitoring:
                description: How monitoring finds the nodes; on Kubernetes only.
                properties:
                  annotations:
                    description: |-
                      Whether the Service `<cluster>-nodes` has the annotations `prometheus.io/scrape`, `port` and `path`, by which many installations
                      of Prometheus find what they scrape, each node by itself. A change restarts nothing. Default: false.
                    type: boolean
                type: object
              nodeGroups:
                description: 'Kinds of nodes, at most 20. Default: one group, `default`, of all nodes.'
                items:
                  description: Nodes of one kind.
                  properties:
                    count:
                      description: Number of its nodes, from 0; all counts add up to `nodes`. One group may leave it out and takes what `nodes` leaves.
                      format: int32
                      type: integer
                    name:
                      description: Its name, a DNS label of at most 40 characters, none twice. Has no default.
                      maxLength: 40
                      type: string
                    resources:
                      description: CPU and memory of each node, as a container has them; the local platform gives no heed to them but restarts nodes when they change.
                      properties:
                        claims:
                          description: |-
                            Claims lists the names of resources, defined in spec.resourceClaims, that are used by this container.

                            This field depends on the DynamicResourceAllocation feature gate.

                            This field is immutable. It can only be set for containers.
                          items:
                            description: ResourceClaim references one entry in PodSpec.ResourceClaims.
                            properties:
                              name:
                                description: Name must match the name of one entry in pod.spec.resourceClaims of the Pod where this field is used. It makes that resource available inside a container.
                                type: string
                              request:
                                description: Request is the name chosen for a request in the referenced claim. If empty, everything from the claim is made available, otherwise only the result of this request.
                                type: string
                            required:
                            - name
                            type: object
                          type: array
                        limits:
                          additionalProperties:
                            description: "Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.\n\nThe serialization format is:\n\n``` <quantity>        ::= <signedNumber><suffix>\n\n\t(Note that <suffix> may be empty, from the \"\" case in <decimalSI>.)\n\n<digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= \"+\" | \"-\" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei\n\n\t(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)\n\n<decimalSI>       ::= m | \"\" | k | M | G | T | P | E\n\n\t(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)\n\n<decimalExponent> ::= \"e\" <signedNumber> | \"E\" <signedNumber> ```\n\nNo matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.\n\nWhen a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.\n\nBefore serializing, Quantity will be put in \"canonical form\". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:\n\n- No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.\n\nThe sign will be omitted unless the number is negative.\n\nExamples:\n\n- 1.5 will be serialized as \"1500m\" - 1.5Gi will be serialized as \"1536Mi\"\n\nNote that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.\n\nNon-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)\n\nThis format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation."
                            x-kubernetes-int-or-string: true
                          description: 'Limits describes the maximum amount of compute resources allowed. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/'
                          type: object
                        requests:
                          additionalProperties:
                            description: "Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.\n\nThe serialization format is:\n\n``` <quantity>        ::= <signedNumber><suffix>\n\n\t(Note that <suffix> may be empty, from the \"\" case in <decimalSI>.)\n\n<digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= \"+\" | \"-\" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei\n\n\t(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)\n\n<decimalSI>       ::= m | \"\" | k | M | G | T | P | E\n\n\t(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)\n\n<decimalExponent> ::= \"e\" <signedNumber> | \"E\" <signedNumber> ```\n\nNo matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.\n\nWhen a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.\n\nBefore serializing, Quantity will be put in \"canonical form\". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:\n\n- No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.\n\nThe sign will be omitted unless the number is negative.\n\nExamples:\n\n- 1.5 will be serialized as \"1500m\" - 1.5Gi will be serialized as \"1536Mi\"\n\nNote that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.\n\nNon-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)\n\nThis format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation."
                            x-kubernetes-int-or-string: true
                          description: 'Requests describes the minimum amount of compute resources required. If Requests is omitted for a container, it defaults to Limits if that is explicitly specified, otherwise to an implementation-defined value. Requests cannot exceed Limits. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/'
                          type: object
                      type: object
                    weight:
                      description: 'How much data each of its nodes bears, relative to other nodes; 1 to 1000. Default: 1.'
                      format: int32
                      type: integer
                    zone:
                      description: 'The zone of all its nodes, one of `zones`. Default: they are spread over all zones.'
                      maxLength: 63
                      type: string
                  required:
                  - name
                  type: object
                maxItems: 20
                type: array
              nodes:
                description: |-
                  Number of nodes, 1 to 1000. Three survive the loss of one. Has no default. Changing it scales the cluster while it serves;
                  not below `replicationFactor`, whose default follows `nodes` up but not down.
                format: int32
                type: integer
              partitions:
                description: When partitions split.
                properties:
                  maxBytes:
                    description: |-
                      Maximum size of a partition, in bytes or as a quantity such as `10Gi`. A table or global
                      index splits earlier while it has few partitions: at 128Mi with fewer than 2 per node, and
                      at 1Gi with fewer than 8 per node. Minimum: 100k. Default: 10Gi.
                    x-kubernetes-int-or-string: true
                type: object
              pod:
                description: What pods have beside what the operator gives them; on Kubernetes only.
                properties:
                  affinity:
                    description: |-
                      Where pods should run, as a pod has it, beside the zone and the wish for different workers, which the operator says: all of it
                      must hold. Has no default.
                    properties:
                      nodeAffinity:
                        description: Describes node affinity scheduling rules for the pod.
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            description: The scheduler will prefer to schedule pods to nodes that satisfy the affinity expressions specified by this field, but it may choose a node that violates one or more of the expressions. The node that is most preferred is the one with the greatest sum of weights, i.e. for each node that meets all of the scheduling requirements (resource request, requiredDuringScheduling affinity expressions, etc.), compute a sum by iterating through the elements of this field and adding "weight" to the sum if the node matches the corresponding matchExpressions; the node(s) with the highest sum are the most preferred.
                            items:
                              description: An empty preferred scheduling term matches all objects with implicit weight 0 (i.e. it's a no-op). A null preferred scheduling term matches no objects (i.e. is also a no-op).
                              properties:
                                preference:
                                  description: A node selector term, associated with the corresponding weight.
                                  properties:
                                    matchExpressions:
                                      description: A list of node selector requirements by node's labels.
                                      items:
                                        description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: The label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                            type: string
                                          values:
                                            description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchFields:
                                      description: A list of node selector requirements by node's fields.
                                      items:
                                        description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: The label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                            type: string
                                          values:
                                            description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                  type: object
                                weight:
                                  description: Weight associated with matching the corresponding nodeSelectorTerm, in the range 1-100.
                                  format: int32
                                  type: integer
                              required:
                              - preference
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            description: If the affinity requirements specified by this field are not met at scheduling time, the pod will not be scheduled onto the node. If the affinity requirements specified by this field cease to be met at some point during pod execution (e.g. due to an update), the system may or may not try to eventually evict the pod from its node.
                            properties:
                              nodeSelectorTerms:
                                description: Required. A list of node selector terms. The terms are ORed.
                                items:
                                  description: A null or empty node selector term matches no objects. The requirements of them are ANDed. The TopologySelectorTerm type implements a subset of the NodeSelectorTerm.
                                  properties:
                                    matchExpressions:
                                      description: A list of node selector requirements by node's labels.
                                      items:
                                        description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: The label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                            type: string
                                          values:
                                            description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchFields:
                                      description: A list of node selector requirements by node's fields.
                                      items:
                                        description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: The label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                            type: string
                                          values:
                                            description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                  type: object
                                type: array
                            required:
                            - nodeSelectorTerms
                            type: object
                        type: object
                      podAffinity:
                        description: Describes pod affinity scheduling rules (e.g. co-locate this pod in the same node, zone, etc. as some other pod(s)).
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            description: The scheduler will prefer to schedule pods to nodes that satisfy the affinity expressions specified by this field, but it may choose a node that violates one or more of the expressions. The node that is most preferred is the one with the greatest sum of weights, i.e. for each node that meets all of the scheduling requirements (resource request, requiredDuringScheduling affinity expressions, etc.), compute a sum by iterating through the elements of this field and adding "weight" to the sum if the node has pods which matches the corresponding podAffinityTerm; the node(s) with the highest sum are the most preferred.
                            items:
                              description: The weights of all of the matched WeightedPodAffinityTerm fields are added per-node to find the most preferred node(s)
                              properties:
                                podAffinityTerm:
                                  description: Required. A pod affinity term, associated with the corresponding weight.
                                  properties:
                                    labelSelector:
                                      description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                          items:
                                            description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to.
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                type: string
                                              values:
                                                description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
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
                                          description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                          type: object
                                      type: object
                                    matchLabelKeys:
                                      description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                      items:
                                        type: string
                                      type: array
                                    mismatchLabelKeys:
                                      description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                      items:
                                        type: string
                                      type: array
                                    namespaceSelector:
                                      description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                          items:
                                            description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to.
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                type: string
                                              values:
                                                description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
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
                                          description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                          type: object
                                      type: object
                                    namespaces:
                                      description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                      items:
                                        type: string
                                      type: array
                                    topologyKey:
                                      description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                      type: string
                                  required:
                                  - topologyKey
                                  type: object
                                weight:
                                  description: weight associated with matching the corresponding podAffinityTerm, in the range 1-100.
                                  format: int32
                                  type: integer
                              required:
                              - podAffinityTerm
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            description: If the affinity requirements specified by this field are not met at scheduling time, the pod will not be scheduled onto the node. If the affinity requirements specified by this field cease to be met at some point during pod execution (e.g. due to a pod label update), the system may or may not try to eventually evict the pod from its node. When there are multiple elements, the lists of nodes corresponding to each podAffinityTerm are intersected, i.e. all terms must be satisfied.
                            items:
                              description: Defines a set of pods (namely those matching the labelSelector relative to the given namespace(s)) that this pod should be co-located (affinity) or not co-located (anti-affinity) with, where co-located is defined as running on a node whose value of the label with key <topologyKey> matches that of any node on which a pod of the set of pods is running
                              properties:
                                labelSelector:
                                  description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                      items:
                                        description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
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
                                      description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                      type: object
                                  type: object
                                matchLabelKeys:
                                  description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                      items:
                                        description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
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
                                      description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                      type: object
                                  type: object
                                namespaces:
                                  description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            type: array
                        type: object
                      podAntiAffinity:
                        description: Describes pod anti-affinity scheduling rules (e.g. avoid putting this pod in the same node, zone, etc. as some other pod(s)).
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            description: The scheduler will prefer to schedule pods to nodes that satisfy the anti-affinity expressions specified by this field, but it may choose a node that violates one or more of the expressions. The node that is most preferred is the one with the greatest sum of weights, i.e. for each node that meets all of the scheduling requirements (resource request, requiredDuringScheduling anti-affinity expressions, etc.), compute a sum by iterating through the elements of this field and subtracting "weight" from the sum if the node has pods which matches the corresponding podAffinityTerm; the node(s) with the highest sum are the most preferred.
                            items:
                              description: The weights of all of the matched WeightedPodAffinityTerm fields are added per-node to find the most preferred node(s)
                              properties:
                                podAffinityTerm:
                                  description: Required. A pod affinity term, associated with the corresponding weight.
                                  properties:
                                    labelSelector:
                                      description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                          items:
                                            description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to.
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                type: string
                                              values:
                                                description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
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
                                          description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                          type: object
                                      type: object
                                    matchLabelKeys:
                                      description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                      items:
                                        type: string
                                      type: array
                                    mismatchLabelKeys:
                                      description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                      items:
                                        type: string
                                      type: array
                                    namespaceSelector:
                                      description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                          items:
                                            description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to.
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                type: string
                                              values:
                                                description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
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
                                          description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                          type: object
                                      type: object
                                    namespaces:
                                      description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                      items:
                                        type: string
                                      type: array
                                    topologyKey:
                                      description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                      type: string
                                  required:
                                  - topologyKey
                                  type: object
                                weight:
                                  description: weight associated with matching the corresponding podAffinityTerm, in the range 1-100.
                                  format: int32
                                  type: integer
                              required:
                              - podAffinityTerm
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            description: If the anti-affinity requirements specified by this field are not met at scheduling time, the pod will not be scheduled onto the node. If the anti-affinity requirements specified by this field cease to be met at some point during pod execution (e.g. due to a pod label update), the system may or may not try to eventually evict the pod from its node. When there are multiple elements, the lists of nodes corresponding to each podAffinityTerm are intersected, i.e. all terms must be satisfied.
                            items:
                              description: Defines a set of pods (namely those matching the labelSelector relative to the given namespace(s)) that this pod should be co-located (affinity) or not co-located (anti-affinity) with, where co-located is defined as running on a node whose value of the label with key <topologyKey> matches that of any node on which a pod of the set of pods is running
                              properties:
                                labelSelector:
                                  description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                      items:
                                        description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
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
                                      description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                      type: object
                                  type: object
                                matchLabelKeys:
                                  description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                      items:
                                        description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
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
                                      description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                      type: object
                                  type: object
                                namespaces:
                                  description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            type: array
                        type: object
                    type: object
                  annotations:
                    additionalProperties:
                      type: string
                    description: Annotations that each pod gets. Has no default.
                    type: object
                  imagePullSecrets:
                    description: |-
                      Secrets in the cluster's namespace that the image is pulled with, at most 20. A change restarts nothing: each node takes it from its
                      next start. Default: those that the chart names (`nodeImage.pullSecrets`), else those of the ServiceAccount.
                    items:
                      description: A Secret with what a registry asks for.
                      properties:
                        name:
                          description: Its name, at most 253 characters. Has no default.
                          maxLength: 253
                          type: string
                      required:
                      - name
                      type: object
                    maxItems: 20
                    type: array
                  labels:
                    additionalProperties:
                      type: string
                    description: Labels that each pod gets; those of the operator win. Has no default.
                    type: object
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: Labels that a worker must have. Has no default.
                    type: object
                  priorityClassName:
                    description: Name of the PriorityClass. Has no default.
                    maxLength: 253
                    type: string
                  serviceAccountName:
                    description: 'Name of the ServiceAccount, whose token pods don''t get. Default: `default`.'
                    maxLength: 253
                    type: string
                  tolerations:
                    description: Taints of workers that pods put up with. Has no default.
                    items:
                      description: The pod this Toleration is attached to tolerates any taint that matches the triple <key,value,effect> using the matching operator <operator>.
                      properties:
                        effect:
                          description: Effect indicates the taint effect to match. Empty means match all taint effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                          type: string
                        key:
                          description: Key is the taint key that the toleration applies to. Empty means match all taint keys. If the key is empty, operator must be Exists; this combination means to match all values and all keys.
                          type: string
                        operator:
                          description: Operator represents a key's relationship to the value. Valid operators are Exists, Equal, Lt, and Gt. Defaults to Equal. Exists is equivalent to wildcard for value, so that a pod can tolerate all taints of a particular category. Lt and Gt perform numeric comparisons (requires feature gate TaintTolerationComparisonOperators).
                          type: string
                        tolerationSeconds:
                          description: TolerationSeconds represents the period of time the toleration (which must be of effect NoExecute, otherwise this field is ignored) tolerates the taint. By default, it is not set, which means tolerate the taint forever (do not evict). Zero and negative values will be treated as 0 (evict immediately) by the system.
                          format: int64
                          type: integer
                        value:
                          description: Value is the taint value the toleration matches to. If the operator is Exists, the value should be empty, otherwise just a regular string.
                          type: string
                      type: object
                    maxItems: 50
                    type: array
                type: object
              rebalance:
                description: How fast data moves between nodes.
                properties:
                  bytesPerSecond:
                    description: 'Maximum rebalancing bandwidth per node, in bytes per second. Minimum: 1. Default: no limit.'
                    format: int64
                    type: integer
                  movesPerNode:
                    description: 'The most replicas that a node takes in at a time, 1 to 64. Default: what the data plane holds fit.'
                    format: int32
                    type: integer
                  paused:
                    description: 'Whether nothing moves for balance''s sake for now. Default: false.'
                    type: boolean
                type: object
              repair:
                description: When nodes that are gone are replaced.
                properties:
                  after:
                    description: 'How long a node must be gone until a new one takes its place, as `30s`, `10m` or `2h`. Default: 10m.'
                    maxLength: 16
                    type: string
                type: object
              replicationFactor:
                description: |-
                  Number of copies of every item, each on another node and in another zone while zones suffice; 1 to 7, at most `nodes`.
                  A write is acknowledged when most of them have it on disk. Default: 3, or `nodes` where there are fewer.
                format: int32
                type: integer
              resources:
                description: |-
                  CPU and memory of each node, as a container has them, where its group says nothing. Default: none asked for, no limit. The local
                  platform gives no heed to them but restarts nodes when they change.
                properties:
                  claims:
                    description: |-
                      Claims lists the names of resources, defined in spec.resourceClaims, that are used by this container.

                      This field depends on the DynamicResourceAllocation feature gate.

                      This field is immutable. It can only be set for containers.
                    items:
                      description: ResourceClaim references one entry in PodSpec.ResourceClaims.
                      properties:
                        name:
                          description: Name must match the name of one entry in pod.spec.resourceClaims of the Pod where this field is used. It makes that resource available inside a container.
                          type: string
                        request:
                          description: Request is the name chosen for a request in the referenced claim. If empty, everything from the claim is made available, otherwise only the result of this request.
                          type: string
                      required:
                      - name
                      type: object
                    type: array
                  limits:
                    additionalProperties:
                      description: "Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.\n\nThe serialization format is:\n\n``` <quantity>        ::= <signedNumber><suffix>\n\n\t(Note that <suffix> may be empty, from the \"\" case in <decimalSI>.)\n\n<digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= \"+\" | \"-\" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei\n\n\t(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)\n\n<decimalSI>       ::= m | \"\" | k | M | G | T | P | E\n\n\t(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)\n\n<decimalExponent> ::= \"e\" <signedNumber> | \"E\" <signedNumber> ```\n\nNo matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.\n\nWhen a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.\n\nBefore serializing, Quantity will be put in \"canonical form\". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:\n\n- No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.\n\nThe sign will be omitted unless the number is negative.\n\nExamples:\n\n- 1.5 will be serialized as \"1500m\" - 1.5Gi will be serialized as \"1536Mi\"\n\nNote that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.\n\nNon-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)\n\nThis format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation."
                      x-kubernetes-int-or-string: true
                    description: 'Limits describes the maximum amount of compute resources allowed. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/'
                    type: object
                  requests:
                    additionalProperties:
                      description: "Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.\n\nThe serialization format is:\n\n``` <quantity>        ::= <signedNumber><suffix>\n\n\t(Note that <suffix> may be empty, from the \"\" case in <decimalSI>.)\n\n<digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= \"+\" | \"-\" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei\n\n\t(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)\n\n<decimalSI>       ::= m | \"\" | k | M | G | T | P | E\n\n\t(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)\n\n<decimalExponent> ::= \"e\" <signedNumber> | \"E\" <signedNumber> ```\n\nNo matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.\n\nWhen a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.\n\nBefore serializing, Quantity will be put in \"canonical form\". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:\n\n- No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.\n\nThe sign will be omitted unless the number is negative.\n\nExamples:\n\n- 1.5 will be serialized as \"1500m\" - 1.5Gi will be serialized as \"1536Mi\"\n\nNote that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.\n\nNon-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)\n\nThis format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation."
                      x-kubernetes-int-or-string: true
                    description: 'Requests describes the minimum amount of compute resources required. If Requests is omitted for a container, it defaults to Limits if that is explicitly specified, otherwise to an implementation-defined value. Requests cannot exceed Limits. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/'
                    type: object
                type: object
              restartedAt:
                description: 'Any text of at most 64 characters, such as a time: changing it restarts all nodes, one by one. Has no default.'
                maxLength: 64
                type: string
              service:
                description: The Service that clients use, named like the cluster; on Kubernetes only.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Annotations that it gets, as load balancers want them. Has no default.
                    type: object
                  type:
                    description: How a Service can be reached.
                    enum:
                    - ClusterIP
                    - NodePort
                    - LoadBalancer
                    type: string
                type: object
              storage:
                description: What becomes of disks.
                properties:
                  adopt:
                    description: |-
                      The id of an earlier cluster of this name whose volumes were kept: they are taken over with all their data. At most 64
                      characters. On Kubernetes only. Has no default.
                    maxLength: 64
                    type: string
                  className:
                    description: |-
                      Name of the StorageClass of volumes that are made from now on, which can't be changed; at most 253 characters. On Kubernetes
                      only. Default: the default class there.
                    maxLength: 253
                    type: string
                  growth:
                    description: 'When and how far a node''s volume grows by itself; the StorageClass must allow expansion. On Kubernetes only. Default: it does not.'
                    properties:
                      at:
                        description: 'How full a disk must be for its volume to grow, in percent, 50 to 95; one that refuses writes grows in any case. Default: 80.'
                        format: int32
                        type: integer
                      limit:
                        description: How large a volume may become by itself, as a quantity such as `100Gi`; at least `size`. Has no default.
                        x-kubernetes-int-or-string: true
                      step:
                        description: 'By how much it grows each time: a part of what it is as `25%`, 1 to 100, or a quantity as `10Gi`. Default: 25%.'
                        maxLength: 16
                        type: string
                    required:
                    - limit
                    type: object
                  policy:
                    description: What becomes of the disk of a node that left.
                    enum:
                    - Retain
                    - Delete
                    type: string
                  size:
                    description: |-
                      How large each node's volume is, as a quantity such as `10Gi`; it may grow but not shrink. A node refuses writes while less than
                      256Mi of it, or 2 %, is free, and keeps as much for its log: below 1Gi next to nothing is left for data. On Kubernetes only. Default: 10Gi.
                    x-kubernetes-int-or-string: true
                type: object
              tls:
                description: The certificates by which nodes and the operator know each other.
                properties:
                  caLife:
                    description: 'How long a CA is good for, at least 1m, as `2160h`. Default: 87600h.'
                    maxLength: 16
                    type: string
                  certificateLife:
                    description: |-
                      How long a certificate is good for, at least 1m, as `90m` or `2160h`; below an hour Kubernetes may take too long to bring the
                      next one to a node. Default: 8760h.
                    maxLength: 16
                    type: string
                  rotatedAt:
                    description: |-
                      Any text of at most 64 characters, such as a time: changing it replaces the CA and all certificates while everything
                      serves. Has no default.
                    maxLength: 64
                    type: string
                  secretName:
                    description: |-
                      Name of a Secret in the cluster's namespace with the CA to use, in `ca.crt` and `ca.key`; at most 253 characters. Another CA
                      there takes the place of the one before while everything serves; one that can't be used is refused, and the one before
                      stays. `rotatedAt` and `caLife` then mean nothing. On Kubernetes only. Default: a CA that the operator makes.
                    maxLength: 253
                    type: string
                type: object
              upgrade:
                description: How a newer version of the data plane is taken into use.
                properties:
                  soak:
                    description: |-
                      How long all nodes must have run the newer version until its formats are used, from when on the older can't come back; as
                      `30s`, `10m` or `2h`. Default: 10m.
                    maxLength: 16
                    type: string
                type: object
              zones:
                description: |-
                  Names of the zones that nodes are dealt to evenly; 1 to 20, each a DNS label, none twice. Default: a, b and c on the
                  local platform; on Kubernetes none: all copies may lie in one zone. Nodes in a zone that is taken out are replaced by nodes in
                  the others; where `zones` is taken out as a whole, nodes stay where they are.
                items:
                  maxLength: 63
                  type: string
                maxItems: 20
                type: array
            required:
            - nodes
            type: object
            x-kubernetes-validations:
            - fieldPath: .nodes
              message: must be at least 1
              messageExpression: '''must be at least 1, got %d''.format([self.nodes])'
              rule: self.nodes >= 1
            - fieldPath: .nodes
              message: must be at most 1000
              messageExpression: '''must be at most 1000, got %d''.format([self.nodes])'
              rule: self.nodes <= 1000
            - fieldPath: .replicationFactor
              message: must be at least 1
              messageExpression: '''must be at least 1, got %d''.format([self.replicationFactor])'
              rule: '!has(self.replicationFactor) || self.replicationFactor >= 1'
            - fieldPath: .replicationFactor
              message: must be at most 7
              messageExpression: '''must be at most 7, got %d''.format([self.replicationFactor])'
              rule: '!has(self.replicationFactor) || self.replicationFactor <= 7'
            - fieldPath: .replicationFactor
              message: must be at most spec.nodes, since every copy needs a node of its own
              messageExpression: '''must be at most spec.nodes, since every copy needs a node of its own, got %d copies for %d nodes''.format([self.replicationFactor, self.nodes])'
              rule: '!has(self.replicationFactor) || self.nodes < 1 || self.replicationFactor <= self.nodes'
            - fieldPath: .zones
              message: must name at least one zone; leave it out for the default
              rule: '!has(self.zones) || size(self.zones) >= 1'
            - fieldPath: .zones
              message: must name at most 20 zones
              messageExpression: '''must name at most 20 zones, got %d''.format([size(self.zones)])'
              rule: '!has(self.zones) || size(self.zones) <= 20'
            - fieldPath: .zones
              message: 'must be DNS labels: at most 63 of a-z, 0-9 and ''-'', with a letter or digit at both ends'
              rule: '!has(self.zones) || self.zones.all(zone, size(zone) <= 63 && zone.matches(''^[a-z0-9]([-a-z0-9]*[a-z0-9])?$''))'
            - fieldPath: .zones
              message: must not name a zone twice
              rule: '!has(self.zones) || self.zones.all(zone, self.zones.exists_one(other, other == zone))'
            - fieldPath: .auth
              message: must name the Secret in secretName when mode is Secret
              rule: '!has(self.auth) || self.auth.mode != ''Secret'' || has(self.auth.secretName)'
            - fieldPath: .auth
              message: must not have a secretName when mode is None
              rule: '!has(self.auth) || self.auth.mode != ''None'' || !has(self.auth.secretName)'
            - fieldPath: .nodeGroups
              message: must name at least one group; leave it out for the default
              rule: '!has(self.nodeGroups) || size(self.nodeGroups) >= 1'
            - fieldPath: .nodeGroups
              message: must name at most 20 groups
              messageExpression: '''must name at most 20 groups, got %d''.format([size(self.nodeGroups)])'
              rule: '!has(self.nodeGroups) || size(self.nodeGroups) <= 20'
            - fieldPath: .nodeGroups
              message: 'must have DNS labels for names: at most 40 of a-z, 0-9 and ''-'', with a letter or digit at both ends'
              rule: '!has(self.nodeGroups) || self.nodeGroups.all(group, size(group.name) <= 40 && group.name.matches(''^[a-z0-9]([-a-z0-9]*[a-z0-9])?$''))'
            - fieldPath: .nodeGroups
              message: must not have two groups of one name; rename one
              rule: '!has(self.nodeGroups) || self.nodeGroups.all(group, self.nodeGroups.exists_one(other, other.name == group.name))'
            - fieldPath: .nodeGroups
              message: must have weights from 1 to 1000; to take all data off a group's nodes set its count to 0
              rule: '!has(self.nodeGroups) || self.nodeGroups.all(group, !has(group.weight) || (group.weight >= 1 && group.weight <= 1000))'
            - fieldPath: .nodeGroups
              message: must have counts from 0 to 1000
              rule: '!has(self.nodeGroups) || self.nodeGroups.all(group, !has(group.count) || (group.count >= 0 && group.count <= 1000))'
            - fieldPath: .nodeGroups
              message: may leave out count in one group only, which takes what spec.nodes leaves
              rule: '!has(self.nodeGroups) || size(self.nodeGroups.filter(group, !has(group.count))) <= 1'
            - fieldPath: .nodeGroups
              message: must have counts that add up to spec.nodes, or to at most that where one group leaves count out; change a count or spec.nodes
              messageExpression: '''must have counts that add up to spec.nodes, or to at most that where one group leaves count out; change a count or spec.nodes, got %d for %d nodes''.format([self.nodeGroups.map(group, has(group.count) ? group.count : 0).sum(), self.nodes])'
              rule: '!has(self.nodeGroups) || size(self.nodeGroups) == 0 || (self.nodeGroups.exists(group, !has(group.count)) ? self.nodeGroups.map(group, has(group.count) ? group.count : 0).sum() <= self.nodes : self.nodeGroups.map(group, has(group.count) ? group.count : 0).sum() == self.nodes)'
            - fieldPath: .nodeGroups
              message: must name zones of spec.zones only; add the zone there, or mend its name here
              rule: '!has(self.nodeGroups) || self.nodeGroups.all(group, !has(group.zone) || (has(self.zones) && group.zone in self.zones))'
            - fieldPath: .nodeGroups
              message: must leave nodes in as many zones as there are copies, or in all zones; give more zones a group, or take them out of spec.zones
              rule: '!has(self.nodeGroups) || !has(self.zones) || size(self.nodeGroups) == 0 || self.nodeGroups.exists(group, !has(group.zone)) || size(self.zones.filter(zone, self.nodeGroups.exists(group, has(group.zone) && group.zone == zone && (!has(group.count) || group.count > 0)))) >= (size(self.zones) < (has(self.replicationFactor) ? self.replicationFactor : (self.nodes < 3 ? self.nodes : 3)) ? size(self.zones) : (has(self.replicationFactor) ? self.replicationFactor : (self.nodes < 3 ? self.nodes : 3)))'
            - fieldPath: .leaderZones
              message: must name at most 20 zones
              rule: '!has(self.leaderZones) || size(self.leaderZones) <= 20'
            - fieldPath: .leaderZones
              message: must name zones of spec.zones only; add the zone there, or mend its name here
              rule: '!has(self.leaderZones) || self.leaderZones.all(zone, has(self.zones) && zone in self.zones)'
            - fieldPath: .drainSeconds
              message: must be 0 to 3600
              rule: '!has(self.drainSeconds) || (self.drainSeconds >= 0 && self.drainSeconds <= 3600)'
            - fieldPath: .repair
              message: must have a time such as 30s, 10m or 2h in after
              rule: '!has(self.repair) || !has(self.repair.after) || self.repair.after.matches(''^[0-9]{1,6}[smh]$'')'
            - fieldPath: .upgrade
              message: must have a time such as 30s, 10m or 2h in soak
              rule: '!has(self.upgrade) || !has(self.upgrade.soak) || self.upgrade.soak.matches(''^[0-9]{1,6}[smh]$'')'
            - fieldPath: .maintenance
              message: must have 1 to 20 windows; leave maintenance out to let work begin at any time
              rule: '!has(self.maintenance) || (size(self.maintenance.windows) >= 1 && size(self.maintenance.windows) <= 20)'
            - fieldPath: .maintenance
              message: must have windows with 1 to 7 days; leave days out for all
              rule: '!has(self.maintenance) || self.maintenance.windows.all(window, !has(window.days) || (size(window.days) >= 1 && size(window.days) <= 7))'
            - fieldPath: .maintenance
              message: must have windows with a time of the day in UTC for start, such as 02:30 or 22:00
              rule: '!has(self.maintenance) || self.maintenance.windows.all(window, window.start.matches(''^([01][0-9]|2[0-3]):[0-5][0-9]$''))'
            - fieldPath: .maintenance
              message: must have windows of 1m to 24h in duration, such as 90m or 2h
              rule: '!has(self.maintenance) || self.maintenance.windows.all(window, window.duration.matches(''^([1-9][0-9]{0,2}m|1[0-3][0-9]{2}m|14[0-3][0-9]m|1440m|[1-9]h|1[0-9]h|2[0-4]h)$''))'
            - fieldPath: .tls
              message: must have a time of at least 1m in certificateLife, such as 90m or 2160h
              rule: '!has(self.tls) || !has(self.tls.certificateLife) || self.tls.certificateLife.matches(''^([6-9][0-9]s|[1-9][0-9]{2,5}s|[1-9][0-9]{0,5}[mh])$'')'
            - fieldPath: .tls
              message: must have a time of at least 1m in caLife, such as 2160h
              rule: '!has(self.tls) || !has(self.tls.caLife) || self.tls.caLife.matches(''^([6-9][0-9]s|[1-9][0-9]{2,5}s|[1-9][0-9]{0,5}[mh])$'')'
            - fieldPath: .rebalance
              message: 'must have at least 1 for bytesPerSecond; to stop moves set paused: true'
              rule: '!has(self.rebalance) || !has(self.rebalance.bytesPerSecond) || self.rebalance.bytesPerSecond >= 1'
            - fieldPath: .rebalance
              message: 'must have 1 to 64 for movesPerNode; to stop moves set paused: true'
              rule: '!has(self.rebalance) || !has(self.rebalance.movesPerNode) || (self.rebalance.movesPerNode >= 1 && self.rebalance.movesPerNode <= 64)'
            - fieldPath: .background
              message: must have 1 to 100 for guaranteedSharePercent
              rule: '!has(self.background) || !has(self.background.guaranteedSharePercent) || (self.background.guaranteedSharePercent >= 1 && self.background.guaranteedSharePercent <= 100)'
            - fieldPath: .partitions
              message: must have at least 100k for maxBytes, as a number of bytes or a quantity such as 512Mi or 10Gi
              rule: '!has(self.partitions) || !has(self.partitions.maxBytes) || string(self.partitions.maxBytes).matches(''^([1-9][0-9]{5,14}|[1-9][0-9]{2,8}Ki|[1-9][0-9]{2,8}k|[1-9][0-9]{0,6}[MGT]i?)$'')'
            - fieldPath: .storage
              message: must have at least 10M for size, as a number of bytes or a quantity such as 512Mi or 10Gi
              rule: '!has(self.storage) || !has(self.storage.size) || string(self.storage.size).matches(''^([1-9][0-9]{7,14}|[1-9][0-9]{1,8}Mi|[1-9][0-9]{1,8}M|[1-9][0-9]{0,6}[GT]i?)$'')'
            - fieldPath: .storage
              message: must have at least 10M for growth.limit, as a number of bytes or a quantity such as 512Mi or 100Gi
              rule: '!has(self.storage) || !has(self.storage.growth) || string(self.storage.growth.limit).matches(''^([1-9][0-9]{7,14}|[1-9][0-9]{1,8}Mi|[1-9][0-9]{1,8}M|[1-9][0-9]{0,6}[GT]i?)$'')'
            - fieldPath: .storage
              message: must have a growth.limit of at least size, which is 10Gi where it is left out
              rule: '!has(self.storage) || !has(self.storage.growth) || !string(self.storage.growth.limit).matches(''^[0-9]{1,15}(Ki|Mi|Gi|Ti|k|M|G|T)?$'') || (has(self.storage.size) ? (!string(self.storage.size).matches(''^[0-9]{1,15}(Ki|Mi|Gi|Ti|k|M|G|T)?$'') || quantity(string(self.storage.growth.limit)).compareTo(quantity(string(self.storage.size))) >= 0) : quantity(string(self.storage.growth.limit)).compareTo(quantity(''10Gi'')) >= 0)'
            - fieldPath: .storage
              message: must have 50 to 95 percent for growth.at
              rule: '!has(self.storage) || !has(self.storage.growth) || !has(self.storage.growth.at) || (self.storage.growth.at >= 50 && self.storage.growth.at <= 95)'
            - fieldPath: .storage
              message: must have 1% to 100% for growth.step, or at least 10M, as a number of bytes or a quantity such as 512Mi or 10Gi
              rule: '!has(self.storage) || !has(self.storage.growth) || !has(self.storage.growth.step) || self.storage.growth.step.matches(''^([1-9][0-9]?%|100%|[1-9][0-9]{7,14}|[1-9][0-9]{1,8}Mi|[1-9][0-9]{1,8}M|[1-9][0-9]{0,6}[GT]i?)$'')'
            - fieldPath: .storage
              message: 'must not have a smaller size than before, which is 10Gi where it is left out: volumes can only grow'
              rule: 'has(self.storage) && has(self.storage.size) ? (!string(self.storage.size).matches(''^[0-9]{1,15}(Ki|Mi|Gi|Ti|k|M|G|T)?$'') || (has(oldSelf.storage) && has(oldSelf.storage.size) ? (!string(oldSelf.storage.size).matches(''^[0-9]{1,15}(Ki|Mi|Gi|Ti|k|M|G|T)?$'') || quantity(string(self.storage.size)).compareTo(quantity(string(oldSelf.storage.size))) >= 0) : quantity(string(self.storage.size)).compareTo(quantity(''10Gi'')) >= 0)) : (!has(oldSelf.storage) || !has(oldSelf.storage.size) || !string(oldSelf.storage.size).matches(''^[0-9]{1,15}(Ki|Mi|Gi|Ti|k|M|G|T)?$'') || quantity(''10Gi'').compareTo(quantity(string(oldSelf.storage.size))) >= 0)'
            - fieldPath: .storage
              message: 'must keep its className: volumes can''t change their class; make a new cluster and copy the data'
              rule: '(has(self.storage) && has(self.storage.className) ? self.storage.className : '''') == (has(oldSelf.storage) && has(oldSelf.storage.className) ? oldSelf.storage.className : '''')'
            - fieldPath: .nodes
              message: must not be less than the number of copies that the cluster keeps; say with replicationFactor how many it should keep
              messageExpression: '''must not be less than the number of copies that the cluster keeps; say with replicationFactor how many it should keep, got %d''.format([self.nodes])'
              rule: 'has(self.replicationFactor) || self.nodes >= (has(oldSelf.replicationFactor) ? oldSelf.replicationFactor : (oldSelf.nodes < 3 ? oldSelf.nodes : 3))'
          status:
            description: What is known of a cluster, as of the last look at it.
            nullable: true
            properties:
              clusterId:
                description: The cluster's identity, chosen before its nodes were told of it; it never changes.
                nullable: true
                type: string
              clusterVersion:
                description: Version of the formats and commands that all nodes write.
                format: uint32
                minimum: 0.0
                nullable: true
                type: integer
              conditions:
                default: []
                description: Ready, Progressing, Degraded, DataLost, HotKey and SplitsBlocked, on Kubernetes RestartPending too, as the Kubernetes API conventions have them.
                items:
                  description: Condition contains details for one aspect of the current state of this API Resource.
                  properties:
                    lastTransitionTime:
                      description: lastTransitionTime is the last time the condition transitioned from one status to another. This should be when the underlying condition changed.  If that is not known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: message is a human readable message indicating details about the transition. This may be an empty string.
                      type: string
                    observedGeneration:
                      description: observedGeneration represents the .metadata.generation that the condition was set based upon. For instance, if .metadata.generation is currently 12, but the .status.conditions[x].observedGeneration is 9, the condition is out of date with respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: reason contains a programmatic identifier indicating the reason for the condition's last transition. Producers of specific condition types may define expected values and meanings for this field, and whether the values are considered a guaranteed API. The value should be a CamelCase string. This field may not be empty.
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
              endpoints:
                default: []
                description: Where clients reach the cluster; any endpoint serves any request.
                items:
                  description: One way in.
                  properties:
                    name:
                      description: 'The protocol: `dynamodb`, the DynamoDB API over HTTP, or `grpc`, the native API.'
                      type: string
                    node:
                      description: The node that listens there, where the endpoint is a node's own.
                      type: string
                    url:
                      description: The URL to give to a client, as `http://127.0.0.1:8000`.
                      type: string
                  required:
                  - name
                  - node
                  - url
                  type: object
                type: array
              indexBuilds:
                description: Global indexes that are being built, at most 100. Omitted while there are none.
                items:
                  description: The progress of a global index that is being built from the existing items of a table.
                  properties:
                    account:
                      default: ''
                      description: Account that owns the table.
                      type: string
                    etaSeconds:
                      description: Estimated seconds left at the rate of the last minute. Omitted if there was no progress.
                      format: uint64
                      minimum: 0.0
                      nullable: true
                      type: integer
                    index:
                      default: ''
                      description: Name of the index.
                      type: string
                    percentDone:
                      default: 0
                      description: Estimated percentage of the table that has been indexed, from 0 to 100.
                      format: uint32
                      minimum: 0.0
                      type: integer
                    table:
                      default: ''
                      description: Name of the table in the DynamoDB API.
                      type: string
                  type: object
                type: array
              nodes:
                default: []
                description: The nodes by id, at most 100 of them.
                items:
                  description: One node.
                  properties:
                    diskUsedPercent:
                      description: How full the file system of its data is, in percent, in steps of five; left out until it has said.
                      format: uint32
                      minimum: 0.0
                      nullable: true
                      type: integer
                    endpoint:
                      description: URL of its DynamoDB API; left out until it has one.
                      nullable: true
                      type: string
                    id:
                      description: The node's id, which is never used for another node.
                      format: uint64
                      minimum: 0.0
                      type: integer
                    leaders:
                      description: Number of partitions that it leads.
                      format: uint64
                      minimum: 0.0
                      type: integer
                    name:
                      description: Name of the object that runs the node, `<cluster>-<id>`.
                      type: string
                    partitions:
                      description: Number of partitions that it has a replica of.
                      format: uint64
                      minimum: 0.0
                      type: integer
                    pid:
                      description: Process id, on the local platform while the process runs.
                      format: uint32
                      minimum: 0.0
                      nullable: true
                      type: integer
                    share:
                      description: The fraction of the ring's positions whose first node it is, 0 to 1; shares add up to 1.
                      format: double
                      type: number
                    state:
                      description: |-
                        `Up`: it serves. `Starting`: its process runs but has not joined. `Unresponsive`: its process runs but does not answer.
                        `Joining`: it serves but holds no data yet. `Draining`: it serves and gives its data away. `Removed`: it has left.
                        `Stopping`: it was told to end. `Down`: no process runs. `Unknown`: can't be told.
                      enum:
                      - Up
                      - Starting
                      - Unresponsive
                      - Joining
                      - Draining
                      - Removed
                      - Stopping
                      - Down
                      - Unknown
                      type: string
                    zone:
                      description: The zone that it counts for.
                      type: string
                  required:
                  - id
                  - leaders
                  - name
                  - partitions
                  - share
                  - state
                  - zone
                  type: object
                type: array
              nodesReady:
                default: ''
                description: Number of nodes that serve, and of those that are wanted, as `3/3`.
                type: string
              nodesUp:
                default: 0
                description: Number of nodes that serve.
                format: int32
                type: integer
              observedGeneration:
                description: The `metadata.generation` that this status was made for.
                format: int64
                nullable: true
                type: integer
              plan:
                description: What is being done now; left out while nothing is.
                nullable: true
                properties:
                  bytesDone:
                    default: 0
                    description: Bytes of replicas moved so far.
                    format: uint64
                    minimum: 0.0
                    type: integer
                  bytesLeft:
                    default: 0
                    description: Bytes of replicas that are still to be moved.
                    format: uint64
                    minimum: 0.0
                    type: integer
                  bytesPerSecond:
                    default: 0
                    description: Bytes a second that move now.
                    format: uint64
                    minimum: 0.0
                    type: integer
                  etaSeconds:
                    description: Seconds until the moves are done at this rate; left out while nothing moves.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  joining:
                    description: Names of nodes that come, at most 20.
                    items:
                      type: string
                    type: array
                  leaving:
                    description: Names of nodes that go, at most 20.
                    items:
                      type: string
                    type: array
                  movesLeft:
                    default: 0
                    description: Number of partitions whose replicas are not yet where they should be.
                    format: uint64
                    minimum: 0.0
                    type: integer
                  step:
                    default: ''
                    description: The step under way, in words.
                    type: string
                  waitingFor:
                    description: What the step waits for, if it can't go on; left out otherwise.
                    nullable: true
                    type: string
                type: object
              replicas:
                default: 0
                description: Number of nodes that exist, whatever their state.
                format: int32
                type: integer
              selector:
                description: Label selector of the nodes' pods, for `kubectl scale` and autoscalers; on Kubernetes only.
                nullable: true
                type: string
              upgrade:
                description: A newer version that all nodes run and whose formats are not used yet; left out while there is none.
                nullable: true
                properties:
                  since:
                    description: Since when all of them can; its formats are used `spec.upgrade.soak` later.
                    format: date-time
                    type: string
                  version:
                    description: The version that all nodes can write.
                    format: uint32
                    minimum: 0.0
                    type: integer
                required:
                - since
                - version
                type: object
              zones:
                default: 0
                description: Number of zones that nodes are in.
                format: int32
                type: integer
            type: object
        required:
        - spec
        title: KvCluster
        type: object
        x-kubernetes-validations:
        - message: 'metadata.name must be a DNS label of at most 40 characters: a-z, 0-9 and ''-'', a letter first, no ''-'' last'
          rule: size(self.metadata.name) <= 40 && self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.nodes
        statusReplicasPath: .status.replicas
      status: {}
