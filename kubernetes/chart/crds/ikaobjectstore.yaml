apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: ikaobjectstores.ika.io
spec:
  group: ika.io
  scope: Namespaced
  names: { kind: IkaObjectStore, plural: ikaobjectstores, singular: ikaobjectstore, categories: [ika] }
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources: { status: {} }
      additionalPrinterColumns:
        - { name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status' }
        - { name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].reason' }
        - { name: Endpoint, type: string, jsonPath: .status.endpoint }
        - { name: Age, type: date, jsonPath: .metadata.creationTimestamp }
      schema:
        openAPIV3Schema:
          description: The S3 gateways of a cluster and their pools. Deleting it keeps all data.
          type: object
          required: [spec]
          properties:
            metadata:
              type: object
              properties:
                name: { type: string, maxLength: 30, pattern: '^[a-z]([-a-z0-9]*[a-z0-9])?$' }
            spec:
              type: object
              required: [cluster]
              properties:
                cluster:
                  description: The IkaCluster in the same namespace.
                  type: string
                  maxLength: 30
                  pattern: '^[a-z]([-a-z0-9]*[a-z0-9])?$'
                  x-kubernetes-validations: [{ rule: self == oldSelf, message: the cluster cannot be changed }]
                metadataPool:
                  type: object
                  default: {}
                  properties:
                    replicas: &replicas
                      description: The number of replicas, unless the pool is erasure-coded.
                      type: integer
                      minimum: 2
                      maximum: 10
                      default: 3
                    failureDomain: &failureDomain
                      description: The CRUSH type that separates replicas or shards. By default, that of the cluster.
                      type: string
                      enum: [osd, host, rack, zone, region]
                    deviceClass: &deviceClass
                      description: Use only OSDs of this CRUSH device class.
                      type: string
                      maxLength: 32
                      pattern: '^[A-Za-z0-9][A-Za-z0-9_]*$'
                    compression: &compression
                      description: The compression mode. Removing the field keeps the current mode.
                      type: string
                      enum: [none, passive, aggressive, force]
                    quotaBytes: &quotaBytes
                      description: The quota; 0 removes it. Removing the field keeps the current quota.
                      type: integer
                      format: int64
                      minimum: 0
                dataPool:
                  type: object
                  default: {}
                  x-kubernetes-validations:
                    - rule: >-
                        has(self.erasureCode) == has(oldSelf.erasureCode) && (!has(self.erasureCode) ||
                        (self.erasureCode.k == oldSelf.erasureCode.k && self.erasureCode.m == oldSelf.erasureCode.m))
                      message: the erasure code cannot be changed
                    - rule: >-
                        !has(self.erasureCode) ||
                        (has(self.failureDomain) == has(oldSelf.failureDomain) && has(self.deviceClass) == has(oldSelf.deviceClass) &&
                        (!has(self.failureDomain) || self.failureDomain == oldSelf.failureDomain) &&
                        (!has(self.deviceClass) || self.deviceClass == oldSelf.deviceClass))
                      message: the placement of an erasure-coded pool cannot be changed
                  properties:
                    replicas: *replicas
                    failureDomain: *failureDomain
                    deviceClass: *deviceClass
                    compression: *compression
                    quotaBytes: *quotaBytes
                    erasureCode:
                      description: Store k data shards and m parity shards instead of replicas.
                      type: object
                      required: [k, m]
                      properties:
                        k: { type: integer, minimum: 2, maximum: 16 }
                        m: { type: integer, minimum: 1, maximum: 4 }
                gateways:
                  description: The gateways.
                  type: object
                  default: {}
                  properties:
                    count: { type: integer, minimum: 1, maximum: 256, default: 2 }
                    nodeSelector:
                      description: Labels that a node must have.
                      type: object
                      additionalProperties: { type: string }
                    resources:
                      description: The CPU and memory of each pod.
                      type: object
                      properties:
                        requests: &quantities
                          type: object
                          additionalProperties: { x-kubernetes-int-or-string: true }
                        limits: *quantities
            status:
              type: object
              default: { observedGeneration: -1 }
              properties:
                observedGeneration: { type: integer, format: int64 }
                endpoint: { type: string }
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
