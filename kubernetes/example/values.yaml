operator:
  secretNamespaces: [default]
cluster:
  spec:
    osds:
      nodes:
        - { name: node1, devices: [/dev/disk/by-id/nvme-one] }
        - { name: node2, devices: [/dev/disk/by-id/nvme-two] }
        - { name: node3, devices: [/dev/disk/by-id/nvme-three] }
  buckets:
    photos: { secretNamespace: default }
