{{- /* Some providers, such as GKE, admit pods of the system priority classes only where a quota covers them. */}}
apiVersion: v1
kind: ResourceQuota
metadata:
  name: {{ .Release.Name }}-critical-pods
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ika.labels" . | nindent 4 }}
spec:
  hard: { pods: 1G }
  scopeSelector:
    matchExpressions:
      - { scopeName: PriorityClass, operator: In, values: [system-node-critical, system-cluster-critical] }
