apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: ikaclusters.ika.io
spec:
  group: ika.io
  scope: Namespaced
  names: { kind: IkaCluster, plural: ikaclusters, singular: ikacluster, categories: [ika] }
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources: { status: {} }
      additionalPrinterColumns:
        - { name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status' }
        - { name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].reason' }
        - { name: Health, type: string, jsonPath: .status.health }
        - { name: Image, type: string, jsonPath: .status.image }
        - { name: Age, type: date, jsonPath: .metadata.creationTimestamp }
      schema:
        openAPIV3Schema:
          description: An ika cluster. Deleting it stops the daemons and keeps all data.
          type: object
          required: [spec]
          properties:
            metadata:
              type: object
              properties:
                name: { type: string, maxLength: 30, pattern: '^[a-z]([-a-z0-9]*[a-z0-9])?$' }
            spec:
              type: object
              required: [osds]
              properties:
                image:
                  description: The image of the daemons; changing it starts a rolling update. By default, the operator's.
                  type: string
                  minLength: 1
                  maxLength: 1024
                imagePullSecrets:
                  type: array
                  items: { type: object, required: [name], properties: { name: { type: string } } }
                dataDirHostPath:
                  description: The directory on each node for monitor stores and for the metadata of node devices.
                  type: string
                  default: /var/lib/ika
                  maxLength: 1024
                  pattern: '^/'
                  x-kubernetes-validations: [{ rule: self == oldSelf, message: the directory cannot be changed }]
                hostNetwork:
                  description: Run all daemons on the network of their nodes. Monitors always do.
                  type: boolean
                  default: false
                failureDomain:
                  description: The CRUSH type whose OSDs stop together, and the default for pools.
                  type: string
                  enum: [osd, host, rack, zone, region]
                  default: host
                allowDowntime:
                  description: Stop OSDs for an update or a node drain even if placement groups become inactive meanwhile.
                  type: boolean
                  default: false
                priorityClassName:
                  description: By default, system-node-critical for monitors and OSDs, and else system-cluster-critical.
                  type: string
                recovery:
                  description: Rebuild a quorum that is lost for good from one surviving monitor.
                  type: object
                  required: [survivor, lost]
                  properties:
                    survivor: &monitor { type: string, maxLength: 32, pattern: '^mon\.[a-z0-9]+$' }
                    lost:
                      description: All other monitors. They are stopped and replaced.
                      type: array
                      minItems: 1
                      maxItems: 16
                      items: *monitor
                    acceptUnconfirmedMap:
                      description: Use a map that no OSD confirms. An OSD refuses a map that lacks its pools.
                      type: boolean
                tolerations:
                  description: The tolerations of all daemons.
                  type: array
                  items:
                    type: object
                    properties:
                      key: { type: string }
                      operator: { type: string, enum: [Exists, Equal] }
                      value: { type: string }
                      effect: { type: string, enum: [NoSchedule, PreferNoSchedule, NoExecute] }
                      tolerationSeconds: { type: integer, format: int64 }
                remoteAccess:
                  description: The role and the proxy with which the job worker, gateways and managers reach remotes.
                  type: object
                  properties:
                    serviceAccountName:
                      description: A ServiceAccount that has a role at the S3 service.
                      type: string
                      maxLength: 253
                      pattern: '^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$'
                    env:
                      description: The variables of a proxy or a role, as in a container.
                      type: array
                      maxItems: 32
                      items:
                        type: object
                        required: [name]
                        oneOf: [{ required: [value] }, { required: [valueFrom] }]
                        properties:
                          name: { type: string, maxLength: 64, pattern: '^(AWS_[A-Z0-9_]+|(HTTPS?|ALL|NO)_PROXY)$' }
                          value: { type: string, maxLength: 4096 }
                          valueFrom:
                            type: object
                            required: [secretKeyRef]
                            properties:
                              secretKeyRef:
                                type: object
                                required: [name, key]
                                properties:
                                  name: { type: string, maxLength: 253 }
                                  key: { type: string, maxLength: 253 }
                retire:
                  description: The UUIDs of OSDs to drain and purge, and monitors to replace, such as mon.b.
                  type: array
                  maxItems: 4096
                  items: { type: string, pattern: '^(mon\.[a-z0-9]+|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})$' }
                config:
                  description: Options for `ika config set`, by section and name.
                  type: object
                  maxProperties: 256
                  additionalProperties:
                    type: object
                    maxProperties: 256
                    additionalProperties: { type: string, maxLength: 4096 }
                monitors:
                  type: object
                  default: {}
                  properties:
                    count: { type: integer, enum: [1, 3, 5, 7], default: 3 }
                    port:
                      description: The port of new monitors on their nodes.
                      type: integer
                      minimum: 1024
                      maximum: 65535
                      default: 3300
                    nodeSelector: &nodeSelector
                      description: Labels that a node must have.
                      type: object
                      additionalProperties: { type: string }
                    resources: &resources
                      description: The CPU and memory of each pod.
                      type: object
                      properties:
                        requests: &quantities
                          type: object
                          additionalProperties: { x-kubernetes-int-or-string: true }
                        limits: *quantities
                managers:
                  type: object
                  default: {}
                  properties:
                    count: { type: integer, minimum: 1, maximum: 5, default: 2 }
                    nodeSelector: *nodeSelector
                    resources: *resources
                osds:
                  type: object
                  properties:
                    memory:
                      description: The cache of each OSD. Operations in flight use additional memory.
                      type: string
                      pattern: '^[1-9][0-9]{0,5}[MG]i$'
                      default: 1Gi
                    resources: *resources
                    nodes:
                      description: Devices of nodes. Each must be empty, and becomes one OSD.
                      type: array
                      maxItems: 1024
                      x-kubernetes-list-type: map
                      x-kubernetes-list-map-keys: [name]
                      items:
                        type: object
                        required: [name, devices]
                        properties:
                          name: { type: string, minLength: 1, maxLength: 253 }
                          encrypted:
                            description: Encrypt new OSDs with dm-crypt. Each needs a whole disk of at least 2 GiB.
                            type: boolean
                          devices:
                            description: Paths that survive a reboot, such as those in /dev/disk/by-id.
                            type: array
                            maxItems: 64
                            x-kubernetes-list-type: set
                            items: { type: string, maxLength: 512, pattern: '^/' }
                    volumeSets:
                      description: Groups of OSDs on persistent volumes. Each OSD has two claims.
                      type: array
                      maxItems: 64
                      x-kubernetes-list-type: map
                      x-kubernetes-list-map-keys: [name]
                      items:
                        type: object
                        required: [name, count, data, metadata]
                        properties:
                          name: { type: string, minLength: 1, maxLength: 63 }
                          count: { type: integer, minimum: 0, maximum: 1024 }
                          nodeSelector: *nodeSelector
                          data: &claim
                            description: The claim of a new OSD. `data` is a block volume, `metadata` a file system.
                            type: object
                            required: [storageClassName, size]
                            properties:
                              storageClassName: { type: string }
                              size: { type: string, pattern: '^[1-9][0-9]{0,8}[MGT]i?$' }
                          metadata: *claim
            status:
              type: object
              default: { observedGeneration: -1 }
              properties:
                observedGeneration: { type: integer, format: int64 }
                fsid: { type: string }
                health: { type: string }
                healthChecks: { type: array, items: { type: string } }
                image:
                  description: The last image that all monitors, managers and OSDs ran.
                  type: string
                osds:
                  type: array
                  items:
                    type: object
                    properties:
                      id: { type: integer }
                      uuid: { type: string }
                      node: { type: string }
                      up: { type: boolean }
                conditions:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status]
                    properties:
                      type: { type: string }
                      status: { type: string }
                      reason: { type: string }
                      message: { type: string }
                      observedGeneration: { type: integer, format: int64 }
                      lastTransitionTime: { type: string, format: date-time }
