# An image with the programs `ika` and `ika-operator` on its PATH. This is the tag of `./dev image`; no registry has it.
# See docs/operating/install.md#the-container-image.
image: localhost/ika:0.1.7
imagePullSecrets: []

operator:
  enabled: true
  # The operator checks each cluster at least this often.
  intervalSeconds: 5
  resources:
    requests: { cpu: 50m, memory: 128Mi }
  nodeSelector: {}
  tolerations: []
  # The namespaces that may receive the Secrets of buckets. They must exist, and the operator can read and change all
  # their Secrets.
  secretNamespaces: []

# With a `spec`, the chart creates the IkaCluster `ika` and the resources below it, each by name with its spec.
# `null` omits a resource. They all stay when the release is uninstalled.
cluster:
  spec: {}
  pools: { blocks: {} }
  fileSystems: { home: {} }
  objectStores: { store: {} }
  buckets: {}

csi:
  enabled: true
  # The nodes' Secret with ika.toml and client.csi.keyring. The operator creates CLUSTER-csi.
  secretName: ika-csi
  # By default SECRET_NAME-controller, which the operator creates too, or `secretName` without the operator.
  controllerSecretName: ""
  # By default `image` at the installation. An upgrade keeps the mounter's image until you name another here.
  mounterImage: ""
  controllerReplicas: 2
  controllerNodeSelector: {}
  controllerTolerations: []
  # For file volumes. With `File`, the driver applies a pod's fsGroup, unless the root directory already has it.
  fsGroupPolicy: File
  # Of each container. A memory limit on the mounter would stall the volumes of its node when it is reached.
  resources:
    controller: { requests: { cpu: 10m, memory: 64Mi } }
    node: { requests: { cpu: 10m, memory: 32Mi } }
    mounter: { requests: { cpu: 100m, memory: 256Mi } }
    sidecar: { requests: { cpu: 5m, memory: 32Mi } }
  kubeletDir: /var/lib/kubelet
  # Volume snapshots need the CRDs and the controller of kubernetes-csi/external-snapshotter.
  snapshots: false
  # Of the pods on the nodes.
  nodeSelector: { kubernetes.io/os: linux }
  tolerations: [{ operator: Exists }]
  # The chart grants the rights that these versions need. Later ones may need more: csi-provisioner 6.2 updates
  # VolumeSnapshots.
  sidecars:
    attacher: registry.k8s.io/sig-storage/csi-attacher:v4.9.0
    provisioner: registry.k8s.io/sig-storage/csi-provisioner:v5.3.0
    registrar: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.14.0
    resizer: registry.k8s.io/sig-storage/csi-resizer:v1.14.0
    snapshotter: registry.k8s.io/sig-storage/csi-snapshotter:v8.3.0
  # By name; `null` omits a class. Further fields: default, reclaimPolicy, volumeBindingMode and mountOptions.
  # Kubernetes can change only `default` and `mountOptions` of an existing class.
  storageClasses:
    ika-block: { driver: block, parameters: { pool: blocks } }
    ika-file: { driver: file, parameters: { fsName: home } }

# A ServiceMonitor and the alert rules. They need the CRDs of the Prometheus operator.
monitoring:
  enabled: false
  interval: 15s
  labels: {}
