{{- define "ozone.creation" -}}
template:
  spec:
    restartPolicy: OnFailure
    automountServiceAccountToken: false
    enableServiceLinks: false
    securityContext: {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001, seccompProfile: {type: RuntimeDefault}}
    {{- with .Values.imagePullSecrets }}
    imagePullSecrets: {{ toJson . }}
    {{- end }}
    {{- with .Values.managers.nodeSelector }}
    nodeSelector: {{ toJson . }}
    {{- end }}
    {{- with .Values.managers.tolerations }}
    tolerations: {{ toJson . }}
    {{- end }}
    containers:
      - name: create
        image: {{ .Values.image | quote }}
        imagePullPolicy: {{ .Values.imagePullPolicy }}
        args: [host, create, {{ .Release.Name }}-manager-0.{{ include "ozone.domain" . }}]
        env:
          # The image's directory is on a volume, which this pod lacks.
          - {name: OZONE_CONF_DIR, value: /tmp}
          {{- include "ozone.secretVariable" (list . "OZONE_MANAGER_SECRET" "manager" false) | nindent 10 }}
        resources:
          requests: {cpu: 10m, memory: 32Mi}
        securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end }}
{{- $name := print .Release.Name "-create" }}
{{- $spec := lookup "batch/v1" "Job" .Release.Namespace $name | dig "metadata" "annotations" "ozone/spec" "" }}
{{- if and .Release.IsInstall .Values.createCluster }}
{{- $spec = $spec | default (include "ozone.creation" . | fromYaml | toJson) }}
{{- end }}
{{- if $spec }}
# Kubernetes never repeats a completed Job, so pods that lose all volumes get no second cluster.
# Each revision keeps the Job as it was installed: a rollback would otherwise run it again.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels: {{- include "ozone.labels" . | nindent 4 }}
  annotations:
    ozone/spec: {{ quote $spec }}
spec: {{ $spec }}
{{- end }}
