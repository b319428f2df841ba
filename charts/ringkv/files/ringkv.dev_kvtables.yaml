# Made by `kv-operator crds --write crds`; change operator/src/crd instead.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: kvtables.ringkv.dev
spec:
  group: ringkv.dev
  names:
    categories:
    - ringkv
    kind: KvTable
    plural: kvtables
    shortNames:
    - kvt
    singular: kvtable
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: The KvCluster that it belongs to
      jsonPath: .spec.clusterName
      name: Cluster
      type: string
    - description: Its name in the DynamoDB API
      jsonPath: .status.tableName
      name: Table
      type: string
    - description: The table is there, as declared, and serves
      jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - description: Why it is ready or not
      jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - description: The table differs from what is declared
      jsonPath: .status.conditions[?(@.type=="Drifted")].status
      name: Drifted
      priority: 1
      type: string
    - description: Whether it was made or adopted
      jsonPath: .status.origin
      name: Origin
      priority: 1
      type: string
    - description: Time since the KvTable was made
      jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A DynamoDB-compatible table of a KvCluster in the same namespace. It is made if it is missing, adopted if its keys are the same, and else left alone.
        properties:
          spec:
            description: 'A table of a cluster. What is not said here, a table may have: indexes, streams, tags.'
            properties:
              billing:
                description: 'How throughput is reckoned. Default: on demand for a table that is made; one that is adopted keeps what it has.'
                properties:
                  mode:
                    description: '`PayPerRequest`: on demand. `Provisioned`: with the units below. Has no default.'
                    enum:
                    - PayPerRequest
                    - Provisioned
                    type: string
                  readUnits:
                    description: Read units a second, 1 to 1000000000000; with `Provisioned` only, where it has no default.
                    format: int64
                    type: integer
                  writeUnits:
                    description: Write units a second, 1 to 1000000000000; with `Provisioned` only, where it has no default.
                    format: int64
                    type: integer
                required:
                - mode
                type: object
              clusterName:
                description: Name of the `KvCluster`, in the same namespace, that the table is in; 1 to 40 characters. Has no default and can't be changed.
                maxLength: 40
                type: string
              deletionPolicy:
                description: What becomes of a table whose `KvTable` is deleted.
                enum:
                - Retain
                - Delete
                type: string
              deletionProtection:
                description: |-
                  Whether nobody may delete the table until this is turned off. Default: off for a table that is made; one that is adopted keeps
                  what it has.
                type: boolean
              keys:
                description: 'The primary key. Has no default and can''t be changed: no table''s can.'
                properties:
                  partition:
                    description: The partition key, by which items are spread. Has no default.
                    properties:
                      name:
                        description: Name of the attribute, 1 to 255 characters. Has no default.
                        maxLength: 255
                        type: string
                      type:
                        description: 'Type of the attribute, which the API calls S, N or B: `String`, `Number` or `Binary`. Has no default.'
                        enum:
                        - String
                        - Number
                        - Binary
                        type: string
                    required:
                    - name
                    - type
                    type: object
                  sort:
                    description: 'The sort key, by which items of one partition key are ordered. Default: there is none.'
                    properties:
                      name:
                        description: Name of the attribute, 1 to 255 characters. Has no default.
                        maxLength: 255
                        type: string
                      type:
                        description: 'Type of the attribute, which the API calls S, N or B: `String`, `Number` or `Binary`. Has no default.'
                        enum:
                        - String
                        - Number
                        - Binary
                        type: string
                    required:
                    - name
                    - type
                    type: object
                required:
                - partition
                type: object
              tableName:
                description: |-
                  Name of the table in the DynamoDB API: 3 to 255 of a-z, A-Z, 0-9, '_', '.' and '-'. Default: the name of the `KvTable`. Can't be
                  changed.
                maxLength: 255
                type: string
              timeToLive:
                description: |-
                  Name of the attribute that holds the time, in seconds since 1970, at which an item expires; 1 to 255 characters. Default: none is set,
                  and one that is set otherwise stays.
                maxLength: 255
                type: string
            required:
            - clusterName
            - keys
            type: object
            x-kubernetes-validations:
            - fieldPath: .clusterName
              message: 'must be the name of a KvCluster: at most 40 of a-z, 0-9 and ''-'', a letter first, no ''-'' last'
              rule: size(self.clusterName) <= 40 && self.clusterName.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
            - fieldPath: .tableName
              message: must be 3 to 255 of a-z, A-Z, 0-9, '_', '.' and '-'
              rule: '!has(self.tableName) || self.tableName.matches(''^[a-zA-Z0-9_.-]{3,255}$'')'
            - fieldPath: .keys
              message: must have names of 1 to 255 characters
              rule: size(self.keys.partition.name) >= 1 && size(self.keys.partition.name) <= 255 && (!has(self.keys.sort) || (size(self.keys.sort.name) >= 1 && size(self.keys.sort.name) <= 255))
            - fieldPath: .keys
              message: must have another attribute for sort than for partition
              rule: '!has(self.keys.sort) || self.keys.sort.name != self.keys.partition.name'
            - fieldPath: .billing
              message: must have readUnits and writeUnits when mode is Provisioned
              rule: '!has(self.billing) || self.billing.mode != ''Provisioned'' || (has(self.billing.readUnits) && has(self.billing.writeUnits))'
            - fieldPath: .billing
              message: must have neither readUnits nor writeUnits when mode is PayPerRequest
              rule: '!has(self.billing) || self.billing.mode != ''PayPerRequest'' || (!has(self.billing.readUnits) && !has(self.billing.writeUnits))'
            - fieldPath: .billing
              message: must have 1 to 1000000000000 units
              rule: '!has(self.billing) || ((!has(self.billing.readUnits) || (self.billing.readUnits >= 1 && self.billing.readUnits <= 1000000000000)) && (!has(self.billing.writeUnits) || (self.billing.writeUnits >= 1 && self.billing.writeUnits <= 1000000000000)))'
            - fieldPath: .timeToLive
              message: must be the name of an attribute, 1 to 255 characters
              rule: '!has(self.timeToLive) || (size(self.timeToLive) >= 1 && size(self.timeToLive) <= 255)'
            - fieldPath: .clusterName
              message: 'must stay as it was: a table can''t move to another cluster; make another KvTable'
              rule: self.clusterName == oldSelf.clusterName
            - fieldPath: .tableName
              message: 'must stay as it was: a table can''t get another name; make another KvTable'
              rule: '(has(self.tableName) ? self.tableName : '''') == (has(oldSelf.tableName) ? oldSelf.tableName : '''')'
            - fieldPath: .keys
              message: 'must stay as they were: a table can''t get other keys; make another KvTable and copy the data'
              rule: self.keys == oldSelf.keys
          status:
            description: What is known of a table, as of the last look at it.
            nullable: true
            properties:
              conditions:
                default: []
                description: Ready and Drifted, as the Kubernetes API conventions have them.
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
              indexBuilds:
                description: Global indexes that are being built on the table. Omitted while there are none.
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
              observedGeneration:
                description: The `metadata.generation` that this status was made for.
                format: int64
                nullable: true
                type: integer
              origin:
                description: Where a table comes from.
                enum:
                - Created
                - Adopted
                nullable: true
                type: string
              tableArn:
                description: ARN of the table; left out while there is none.
                nullable: true
                type: string
              tableId:
                description: Id of the table, never used for another one; left out while there is none.
                nullable: true
                type: string
              tableName:
                description: Name of the table in the DynamoDB API.
                nullable: true
                type: string
              tableStatus:
                description: 'Status of the table as the DynamoDB API has it: `CREATING`, `ACTIVE`, `UPDATING` or `DELETING`; left out while there is none.'
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: KvTable
        type: object
        x-kubernetes-validations:
        - message: metadata.name must have at least 3 characters where spec.tableName is left out, as names of tables have
          rule: has(self.spec.tableName) || size(self.metadata.name) >= 3
    served: true
    storage: true
    subresources:
      status: {}
