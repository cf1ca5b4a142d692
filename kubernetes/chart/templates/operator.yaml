{{- define "ika.operator.rules" -}}
- apiGroups: [ika.io]
  resources: [ikaclusters, ikaobjectstores]
  verbs: [list]
# The operator updates these only to add and remove its finalizer.
- apiGroups: [ika.io]
  resources: [ikapools, ikafilesystems, ikabuckets]
  verbs: [list, update]
- apiGroups: [ika.io]
  resources: [ikaclusters/status, ikapools/status, ikafilesystems/status, ikaobjectstores/status, ikabuckets/status]
  verbs: [update]
- { apiGroups: [""], resources: [secrets], verbs: [list, create, update, delete] }
- { apiGroups: [""], resources: [services], verbs: [list, create, update] }
- { apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list, create] }
- { apiGroups: [""], resources: [pods], verbs: [list, update, delete] }
- { apiGroups: [""], resources: [events], verbs: [create] }
- { apiGroups: [apps], resources: [statefulsets], verbs: [list, create, update, delete] }
- { apiGroups: [apps], resources: [deployments], verbs: [list, create, update] }
- { apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [list, create, update, delete] }
{{- end }}
{{- define "ika.operator.clusterRules" -}}
- { apiGroups: [""], resources: [nodes], verbs: [list] }
{{- end }}
{{- if .Values.operator.enabled }}
{{- include "ika.account" (list $ "operator" (include "ika.operator.rules" $) (include "ika.operator.clusterRules" $)) }}
{{- range .Values.operator.secretNamespaces }}
{{- $role := printf "%s-secrets.%s" $.Release.Name $.Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: {{ $role }}, namespace: {{ quote . }} }
rules: [{ apiGroups: [""], resources: [secrets], verbs: [get, create, update, delete] }]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: {{ $role }}, namespace: {{ quote . }} }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $role }} }
subjects: [{ kind: ServiceAccount, name: {{ $.Release.Name }}-operator, namespace: {{ $.Release.Namespace | quote }} }]
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-operator
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ika.labels" . | nindent 4 }}
spec:
  replicas: 1
  strategy: { type: Recreate }
  selector:
    matchLabels: {{- include "ika.selector" (list $ "operator") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "ika.selector" (list $ "operator") | nindent 8 }}
    spec:
      serviceAccountName: {{ .Release.Name }}-operator
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.operator.nodeSelector }}
      tolerations: {{ include "ika.impatient" . | fromYamlArray | concat (.Values.operator.tolerations | default list) | toJson }}
      priorityClassName: system-cluster-critical
      securityContext: { runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532 }
      containers:
        - name: operator
          image: {{ .Values.image | quote }}
          command: [ika-operator, run, --heartbeat, /tmp/heartbeat]
          args: [--image, {{ .Values.image | quote }}, --interval, {{ .Values.operator.intervalSeconds | quote }}]
          livenessProbe:
            exec: { command: [/bin/rm, /tmp/heartbeat] }
            periodSeconds: 60
            timeoutSeconds: 30
            failureThreshold: 10
          resources: {{ toJson .Values.operator.resources }}
          securityContext: {{- include "ika.unprivileged" . | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts: [{ name: tmp, mountPath: /tmp }]
      volumes:
        # In memory, because the configuration files for `ika` contain cluster keys.
        - { name: tmp, emptyDir: { medium: Memory, sizeLimit: 16Mi } }
{{- end }}
