{{- range $name, $port := dict "s3" 9878 "console" 9888 }}
{{- $service := (get $.Values $name).service }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}-{{ $name }}
  labels: {{- include "ozone.labels" $ | nindent 4 }}
  {{- with $service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $service.type }}
  {{- if eq $name "console" }}
  # Each manager has its own history for the charts.
  sessionAffinity: ClientIP
  {{- end }}
  selector:
    {{- include "ozone.selector" $ | nindent 4 }}
    app.kubernetes.io/component: manager
  ports:
    - {name: https, port: {{ $port }}, targetPort: {{ $name }}}
{{- end }}
