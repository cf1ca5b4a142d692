{{- /* The mounter holds the devices and mounts of its node, so only an administrator restarts it. */}}
{{- if .Values.csi.enabled }}
{{- $kubelet := .Values.csi.kubeletDir }}
{{- range $part := list "block" "file" "mounter" }}
{{- $isMounter := eq $part "mounter" }}
{{- $component := print "csi-" $part }}
{{- $plugin := printf "%s/plugins/%s.csi.ika.io" $kubelet $part }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $.Release.Name }}-{{ $component }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "ika.labels" $ | nindent 4 }}
spec:
  updateStrategy: { type: {{ $isMounter | ternary "OnDelete" "RollingUpdate" }} }
  selector:
    matchLabels: {{- include "ika.selector" (list $ $component) | nindent 6 }}
  template:
    metadata:
      labels: {{- include "ika.selector" (list $ $component) | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      hostNetwork: {{ $isMounter }}
      {{- /* A mount must see its callers to tell a fatal signal from one that a program handles. */}}
      hostPID: {{ $isMounter }}
      priorityClassName: system-node-critical
      {{- /* A stopping mounter or node service waits up to a minute for the other to hold the file mounts. */}}
      terminationGracePeriodSeconds: 100
      imagePullSecrets: {{ toJson $.Values.imagePullSecrets }}
      nodeSelector: {{ toJson $.Values.csi.nodeSelector }}
      tolerations: {{ toJson $.Values.csi.tolerations }}
      securityContext: { runAsUser: 0, runAsGroup: 0 }
      containers:
        - name: driver
          image: {{ $isMounter | ternary (include "ika.mounterImage" $) $.Values.image | quote }}
          {{- if $isMounter }}
          command: [ika, csi, mounter, --config, /etc/ika/ika.toml, --config-may-be-missing]
          resources: {{ ($.Values.csi.resources).mounter | default dict | toJson }}
          livenessProbe: {{- include "ika.csi.probe" "/run/ika/csi/mounter.sock" | nindent 12 }}
          {{- else }}
          command: [ika, csi, node, --driver, {{ $part }}, --endpoint, "unix:///csi/csi.sock", --node-id, $(NODE_NAME)]
          {{- if ne ($.Values.csi.fsGroupPolicy | default "File") "File" }}
          args: [--no-mount-group]
          {{- end }}
          resources: {{ ($.Values.csi.resources).node | default dict | toJson }}
          livenessProbe: {{- include "ika.csi.probe" "/csi/csi.sock" | nindent 12 }}
          env: [{ name: NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }]
          {{- end }}
          securityContext: { privileged: true }
          volumeMounts:
            - { name: kubelet, mountPath: {{ quote $kubelet }}, mountPropagation: Bidirectional }
            - { name: dev, mountPath: /dev }
            - { name: sys, mountPath: /sys }
            - { name: state, mountPath: /run/ika }
        {{- if $isMounter }}
            - { name: config, mountPath: /etc/ika, readOnly: true }
            - { name: modules, mountPath: /lib/modules, readOnly: true }
        {{- else }}
            - { name: socket, mountPath: /csi }
        - name: registrar
          image: {{ $.Values.csi.sidecars.registrar | quote }}
          args: [--csi-address=/csi/csi.sock, {{ printf "--kubelet-registration-path=%s/csi.sock" $plugin | quote }}]
          securityContext: {{- include "ika.unprivileged" $ | nindent 12 }}
            {{- /* SELinux denies an ordinary container the socket of a privileged one. */}}
            seLinuxOptions: { type: spc_t }
          resources: {{ ($.Values.csi.resources).sidecar | default dict | toJson }}
          volumeMounts: [{ name: socket, mountPath: /csi }, { name: registration, mountPath: /registration }]
        {{- end }}
      volumes:
        - { name: kubelet, hostPath: { path: {{ quote $kubelet }}, type: Directory } }
        - { name: dev, hostPath: { path: /dev, type: Directory } }
        - { name: sys, hostPath: { path: /sys, type: Directory } }
        - { name: state, hostPath: { path: /run/ika, type: DirectoryOrCreate } }
        {{- if $isMounter }}
        - name: config
          secret: { secretName: {{ $.Values.csi.secretName | quote }}, defaultMode: 256, optional: true }
        - { name: modules, hostPath: { path: /lib/modules } }
        {{- else }}
        - { name: socket, hostPath: { path: {{ quote $plugin }}, type: DirectoryOrCreate } }
        - { name: registration, hostPath: { path: {{ print $kubelet "/plugins_registry" | quote }}, type: Directory } }
        {{- end }}
{{- end }}
{{- end }}
