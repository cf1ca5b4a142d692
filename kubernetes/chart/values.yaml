# Required: an image with the programs `ika` and `ika-operator` on its PATH.
image: ""
imagePullSecrets: []

operator:
  enabled: true
  # The operator checks each cluster at least this often.
  intervalSeconds: 5
  resources:
    requests: { cpu: 50m, memory: 128Mi }
  nodeSelector: {}
  tolerations: []

csi:
  enabled: false
  # The Secret with ika.toml and client.csi.keyring. The operator creates CLUSTER-csi.
  secretName: ika-csi
  kubeletDir: /var/lib/kubelet
  # Volume snapshots need the CRDs and the controller of kubernetes-csi/external-snapshotter.
  snapshots: false
  # Of the pods on the nodes.
  nodeSelector: { kubernetes.io/os: linux }
  tolerations: [{ operator: Exists }]
  sidecars:
    attacher: registry.k8s.io/sig-storage/csi-attacher:v4.9.0
    provisioner: registry.k8s.io/sig-storage/csi-provisioner:v5.3.0
    registrar: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.14.0
    resizer: registry.k8s.io/sig-storage/csi-resizer:v1.14.0
    snapshotter: registry.k8s.io/sig-storage/csi-snapshotter:v8.3.0
  # By name, for example:
  #   ika-block: { driver: block, parameters: { pool: blocks } }
  #   ika-file: { driver: file, parameters: { fsName: home }, reclaimPolicy: Retain }
  storageClasses: {}

# A ServiceMonitor and the alert rules. They need the CRDs of the Prometheus operator.
monitoring:
  enabled: false
  interval: 15s
  labels: {}
