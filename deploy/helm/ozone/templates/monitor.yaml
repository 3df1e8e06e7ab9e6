{{- $monitor := .Values.serviceMonitor | default dict }}
{{- if $monitor.enabled }}
# The targets have the jobs and the labels of docs/operations/monitoring.md, which the dashboard and the alerts expect.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{- merge (include "ozone.labels" . | fromYaml) ($monitor.labels | default dict) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "ozone.selector" . | nindent 6 }}
  endpoints:
    {{- range $service, $port := include "ozone.metricsPorts" . | fromYaml }}
    - port: {{ $port.name }}
      path: /prom
      relabelings:
        - {targetLabel: job, replacement: ozone}
        - {targetLabel: service, replacement: {{ $service }}}
        - {targetLabel: host, sourceLabels: [__meta_kubernetes_pod_name], replacement: "${1}.{{ include "ozone.domain" $ }}"}
    {{- end }}
    {{- with $monitor.consoleSecretName }}
    - port: console
      path: /prom
      scheme: https
      basicAuth:
        username: {name: {{ quote . }}, key: accessKey}
        password: {name: {{ quote . }}, key: secretKey}
      {{- if and $.Values.tls.secretName (not $monitor.tlsConfig) }}
      {{- fail "Prometheus cannot verify the certificate of tls.secretName: set serviceMonitor.tlsConfig, with its serverName and ca" }}
      {{- end }}
      {{- $ca := dict "secret" (dict "name" (print $.Release.Name "-tls") "key" "ca.crt") }}
      tlsConfig: {{ $monitor.tlsConfig | default (dict "serverName" (print $.Release.Name "-console") "ca" $ca) | toJson }}
      relabelings:
        - {targetLabel: job, replacement: ozone-recon}
        # Recon has its own label `service`. With `pod`, each alert would fire once for each manager.
        - {action: labeldrop, regex: service|pod}
    {{- end }}
{{- end }}
