apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: ikabuckets.ika.io
spec:
  group: ika.io
  scope: Namespaced
  names: { kind: IkaBucket, plural: ikabuckets, singular: ikabucket, categories: [ika] }
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources: { status: {} }
      additionalPrinterColumns:
        - { name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status' }
        - { name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].reason' }
        - { name: Secret, type: string, jsonPath: .status.secretName }
        - { name: Age, type: date, jsonPath: .metadata.creationTimestamp }
      schema:
        openAPIV3Schema:
          description: An S3 bucket, its user, and the Secret NAME-bucket with the key of that user.
          type: object
          required: [spec]
          properties:
            metadata:
              type: object
              properties:
                name: { type: string, maxLength: 60, pattern: '^[a-z]([-a-z0-9]*[a-z0-9])?$' }
            spec:
              type: object
              required: [cluster]
              x-kubernetes-validations:
                - rule: >-
                    has(self.bucketName) == has(oldSelf.bucketName) &&
                    (!has(self.bucketName) || self.bucketName == oldSelf.bucketName)
                  message: the bucket name cannot be changed
              properties:
                cluster:
                  description: The IkaCluster in the same namespace.
                  type: string
                  maxLength: 30
                  pattern: '^[a-z]([-a-z0-9]*[a-z0-9])?$'
                  x-kubernetes-validations: [{ rule: self == oldSelf, message: the cluster cannot be changed }]
                deletionPolicy:
                  description: Whether deleting this resource removes the user and the bucket, which must be empty.
                  type: string
                  enum: [Retain, Delete]
                  default: Retain
                secretNamespace:
                  description: Keep a copy of the Secret here. The chart's operator.secretNamespaces must list it.
                  type: string
                  maxLength: 63
                  pattern: '^[a-z0-9]([-a-z0-9]*[a-z0-9])?$'
                bucketName:
                  description: The name of the bucket. By default, the name of this resource.
                  type: string
                  pattern: '^[a-z0-9][-a-z0-9.]{1,61}[a-z0-9]$'
                  maxLength: 63
            status:
              type: object
              default: { observedGeneration: -1 }
              properties:
                observedGeneration: { type: integer, format: int64 }
                secretName: { type: string }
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
