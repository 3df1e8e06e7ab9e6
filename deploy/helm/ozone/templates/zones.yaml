{{- if include "ozone.readsZones" . }}
{{- /* These two kinds have no namespace, and no namespace or release has a colon in its name. */}}
{{- $name := printf "ozone:%s:%s" .Release.Namespace .Release.Name }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Release.Name }}-hosts
  labels: {{- include "ozone.labels" . | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels: {{- include "ozone.labels" . | nindent 4 }}
rules: [{apiGroups: [""], resources: [nodes], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "ozone.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $name }}}
subjects: [{kind: ServiceAccount, name: {{ .Release.Name }}-hosts, namespace: {{ quote .Release.Namespace }}}]
{{- end }}
