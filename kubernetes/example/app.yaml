apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: disk }
spec: { storageClassName: ika-block, accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Gi } } }
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: shared }
spec: { storageClassName: ika-file, accessModes: [ReadWriteMany], resources: { requests: { storage: 1Gi } } }
---
apiVersion: v1
kind: Pod
metadata: { name: app }
spec:
  securityContext: { runAsUser: 1000, fsGroup: 2000 }
  restartPolicy: Never
  containers:
    - name: app
      image: docker.io/library/busybox:1.37
      command: [sh, -ec, 'for log in /disk/log /shared/log; do echo $BUCKET_NAME >>$log; wc -l $log; done']
      envFrom: [{ secretRef: { name: photos-bucket } }]
      volumeMounts: [{ name: disk, mountPath: /disk }, { name: shared, mountPath: /shared }]
  volumes:
    - { name: disk, persistentVolumeClaim: { claimName: disk } }
    - { name: shared, persistentVolumeClaim: { claimName: shared } }
