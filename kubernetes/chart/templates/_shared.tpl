{{/* `helm upgrade --reuse-values` lacks the defaults of new values, so the templates do not rely on them. */}}

{{/* The labels of every object of the release. */}}
{{- define "ika.labels" -}}
app.kubernetes.io/name: ika
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The labels that select the pods of a component. Takes (list $ COMPONENT). */}}
{{- define "ika.selector" -}}
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/*
The mounter keeps its image until `csi.mounterImage` names another. Only an administrator replaces its pods, and Helm's
`--wait` would wait for that.
*/}}
{{- define "ika.mounterImage" -}}
{{- $installed := lookup "apps/v1" "DaemonSet" .Release.Namespace (print .Release.Name "-csi-mounter") }}
{{- $former := dig "spec" "template" "spec" "containers" (list dict) $installed | first }}
{{- .Values.csi.mounterImage | default $former.image | default .Values.image }}
{{- end }}

{{/* The security context of a container that needs no privileges. */}}
{{- define "ika.unprivileged" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: { drop: [ALL] }
seccompProfile: { type: RuntimeDefault }
{{- end }}

{{/*
A service account with a Role and a ClusterRole. Takes (list $ COMPONENT ROLE_RULES CLUSTER_RULES); empty rules create
no role. The names of cluster-wide objects include the namespace, so that several releases can coexist.
*/}}
{{- define "ika.account" -}}
{{- $root := index . 0 }}
{{- $name := printf "%s-%s" $root.Release.Name (index . 1) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ $root.Release.Namespace | quote }}
  labels: {{- include "ika.labels" $root | nindent 4 }}
{{- range $kind, $rules := dict "Role" (index . 2) "ClusterRole" (index . 3) }}
{{- if $rules }}
{{- $role := eq $kind "Role" | ternary $name (printf "%s.%s" $name $root.Release.Namespace) }}
{{- range $object := list $kind (print $kind "Binding") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $object }}
metadata:
  name: {{ $role }}
  {{- if eq $kind "Role" }}
  namespace: {{ $root.Release.Namespace | quote }}
  {{- end }}
  labels: {{- include "ika.labels" $root | nindent 4 }}
{{- if eq $object $kind }}
rules: {{- $rules | nindent 2 }}
{{- else }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ $role }} }
subjects: [{ kind: ServiceAccount, name: {{ $name }}, namespace: {{ $root.Release.Namespace | quote }} }]
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Moves a pod off a lost node after 30 seconds instead of five minutes. */}}
{{- define "ika.impatient" -}}
- { key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30 }
- { key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30 }
{{- end }}

{{/*
The liveness probe of a CSI process. Takes its socket. The reply does not depend on the storage cluster. The limits are
long because an overloaded node is slow to start the probe, and a restart does not help there.
*/}}
{{- define "ika.csi.probe" -}}
exec: { command: [ika, csi, probe, {{ . }}] }
periodSeconds: 120
timeoutSeconds: 60
failureThreshold: 8
{{- end }}
