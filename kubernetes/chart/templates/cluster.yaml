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
{{- else }}
{{- range $field, $default := dict "pools" "blocks" "fileSystems" "home" "objectStores" "store" "buckets" "" }}
{{- range $name, $spec := index $cluster $field }}
{{- if or $spec (ne $name $default) }}{{ fail (printf "cluster.%s.%s needs cluster.spec" $field $name) }}{{ end }}
{{- end }}
{{- end }}
{{- end }}
