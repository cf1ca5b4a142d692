{{- if .Values.monitoring.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}-mgr
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (include "ika.labels" . | fromYaml) .Values.monitoring.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: { ika.io/role: mgr }
  endpoints:
    - port: metrics
      path: /metrics
      interval: {{ .Values.monitoring.interval | quote }}
      # The alert rules tell clusters apart by their job.
      relabelings:
        - sourceLabels: [__meta_kubernetes_namespace, __meta_kubernetes_service_label_ika_io_cluster]
          separator: /
          targetLabel: job
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}-alerts
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (include "ika.labels" . | fromYaml) .Values.monitoring.labels | toYaml | nindent 4 }}
spec: {{- .Files.Get "files/alerts.yml" | required "files/alerts.yml is missing" | nindent 2 }}
{{- end }}
