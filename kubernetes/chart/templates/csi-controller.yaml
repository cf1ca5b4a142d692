{{- /*
Only the sidecars call the Kubernetes API. These are the rights that the versions in values.yaml request for the features
in use; xtask/src/operator/sidecars.rs lists them by sidecar.
*/}}
{{- define "ika.csi.rules" -}}
- { apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, list, watch, create, update, delete] }
{{- end }}
{{- define "ika.csi.clusterRules" -}}
- { apiGroups: [""], resources: [persistentvolumes], verbs: [get, list, watch, create, patch, delete] }
- { apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, list, watch, update] }
- { apiGroups: [""], resources: [persistentvolumeclaims/status], verbs: [patch] }
- { apiGroups: [""], resources: [nodes, pods], verbs: [get, list, watch] }
- { apiGroups: [""], resources: [events], verbs: [list, watch, create, update, patch] }
- { apiGroups: [storage.k8s.io], resources: [storageclasses, csinodes, volumeattributesclasses], verbs: [get, list, watch] }
- { apiGroups: [storage.k8s.io], resources: [volumeattachments], verbs: [get, list, watch, patch] }
- { apiGroups: [storage.k8s.io], resources: [volumeattachments/status], verbs: [patch] }
{{- if .Values.csi.snapshots }}
- { apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshots], verbs: [get, list] }
- { apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotclasses], verbs: [get, list, watch] }
- { apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents], verbs: [get, list, watch, update, patch] }
- { apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents/status], verbs: [update, patch] }
{{- end }}
{{- end }}
{{- if .Values.csi.enabled }}
{{- include "ika.account" (list $ "csi" (include "ika.csi.rules" $) (include "ika.csi.clusterRules" $)) }}
{{- $secret := print .Values.csi.secretName (.Values.operator.enabled | ternary "-controller" "") }}
{{- $secret = .Values.csi.controllerSecretName | default $secret }}
{{- range $driver := list "block" "file" }}
{{- $component := printf "csi-%s-controller" $driver }}
{{- $sidecars := list "provisioner" "resizer" "attacher" }}
{{- if $.Values.csi.snapshots }}{{ $sidecars = append $sidecars "snapshotter" }}{{ end }}
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: {{ $driver }}.csi.ika.io
  labels: {{- include "ika.labels" $ | nindent 4 }}
spec:
  {{- /* The field is immutable, and earlier charts did not attach file volumes. */}}
  {{- $installed := lookup "storage.k8s.io/v1" "CSIDriver" "" (print $driver ".csi.ika.io") }}
  attachRequired: {{ dig "spec" "attachRequired" true $installed }}
  fsGroupPolicy: {{ eq $driver "file" | ternary $.Values.csi.fsGroupPolicy "" | default "File" }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $.Release.Name }}-{{ $component }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "ika.labels" $ | nindent 4 }}
spec:
  replicas: {{ $.Values.csi.controllerReplicas | default 2 }}
  strategy: { type: Recreate }
  selector:
    matchLabels: {{- include "ika.selector" (list $ $component) | nindent 6 }}
  template:
    metadata:
      labels: {{- include "ika.selector" (list $ $component) | nindent 8 }}
    spec:
      serviceAccountName: {{ $.Release.Name }}-csi
      imagePullSecrets: {{ toJson $.Values.imagePullSecrets }}
      priorityClassName: system-cluster-critical
      nodeSelector: {{ $.Values.csi.controllerNodeSelector | default dict | toJson }}
      {{- $tolerations := $.Values.csi.controllerTolerations | default list }}
      tolerations: {{ include "ika.impatient" $ | fromYamlArray | concat $tolerations | toJson }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {{- include "ika.selector" (list $ $component) | nindent 14 }}
      securityContext: { runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532 }
      containers:
        - name: driver
          image: {{ $.Values.image | quote }}
          command: [ika, csi, controller, --config-may-be-missing]
          args: [--driver, {{ $driver }}, --endpoint, "unix:///csi/csi.sock", --config, /etc/ika/ika.toml]
          resources: {{ ($.Values.csi.resources).controller | default dict | toJson }}
          livenessProbe: {{- include "ika.csi.probe" "/csi/csi.sock" | nindent 12 }}
          securityContext: {{- include "ika.unprivileged" $ | nindent 12 }}
          volumeMounts: [{ name: socket, mountPath: /csi }, { name: config, mountPath: /etc/ika, readOnly: true }]
        {{- range $sidecars }}
        - name: {{ . }}
          image: {{ index $.Values.csi.sidecars . | quote }}
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout=150s
            {{- if eq . "provisioner" }}
            - --extra-create-metadata
            {{- end }}
          resources: {{ ($.Values.csi.resources).sidecar | default dict | toJson }}
          securityContext: {{- include "ika.unprivileged" $ | nindent 12 }}
          volumeMounts: [{ name: socket, mountPath: /csi }]
        {{- end }}
      volumes:
        - { name: socket, emptyDir: {} }
        - { name: config, secret: { secretName: {{ quote $secret }}, defaultMode: 288, optional: true } }
{{- if $.Values.csi.snapshots }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: {{ $.Release.Name }}-{{ $driver }}
  labels: {{- include "ika.labels" $ | nindent 4 }}
driver: {{ $driver }}.csi.ika.io
deletionPolicy: Delete
{{- end }}
{{- end }}
{{- range $name, $class := .Values.csi.storageClasses }}
{{- /* A class of the same name that was created by hand stays. */}}
{{- $installed := lookup "storage.k8s.io/v1" "StorageClass" "" $name }}
{{- if or (not $installed) (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $installed) }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ $name | quote }}
  labels: {{- include "ika.labels" $ | nindent 4 }}
  {{- if $class.default }}
  annotations: { storageclass.kubernetes.io/is-default-class: "true" }
  {{- end }}
provisioner: {{ $class.driver }}.csi.ika.io
parameters: {{ toJson $class.parameters }}
reclaimPolicy: {{ $class.reclaimPolicy | default "Delete" }}
allowVolumeExpansion: true
volumeBindingMode: {{ $class.volumeBindingMode | default "Immediate" }}
mountOptions: {{ $class.mountOptions | default list | toJson }}
{{- end }}
{{- end }}
{{- end }}
