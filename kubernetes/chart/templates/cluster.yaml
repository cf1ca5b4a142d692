{{- $cluster := .Values.cluster | default dict }}
{{- if $cluster.spec }}
{{- $kinds := dict "IkaCluster" (dict "ika" $cluster.spec) "IkaPool" $cluster.pools "IkaBucket" $cluster.buckets }}
{{- $kinds = merge $kinds (dict "IkaFileSystem" $cluster.fileSystems "IkaObjectStore" $cluster.objectStores) }}
{{- range $kind, $resources := $kinds }}
{{- range $name, $spec := $resources }}
---
apiVersion: ika.io/v1alpha1
kind: {{ $kind }}
metadata:
  name: {{ $name | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "ika.labels" $ | nindent 4 }}
  annotations: { helm.sh/resource-policy: keep }
spec: {{ eq $kind "IkaCluster" | ternary $spec (merge (dict "cluster" "ika") $spec) | toJson }}
{{- end }}
{{- end }}
{{- else if $cluster.buckets }}
{{- fail "cluster.buckets needs cluster.spec" }}
{{- end }}
