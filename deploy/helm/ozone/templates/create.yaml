{{- define "ozone.creation" -}}
template:
  spec:
    restartPolicy: OnFailure
    serviceAccountName: {{ .Release.Name }}-create
    enableServiceLinks: false
    securityContext: {{ include "ozone.podSecurityContext" . }}
    {{- with .Values.imagePullSecrets }}
    imagePullSecrets: {{ toJson . }}
    {{- end }}
    {{- with .Values.managers.nodeSelector }}
    nodeSelector: {{ toJson . }}
    {{- end }}
    {{- with .Values.managers.tolerations }}
    tolerations: {{ toJson . }}
    {{- end }}
    initContainers:
      - name: create
        image: {{ .Values.image | quote }}
        imagePullPolicy: {{ .Values.imagePullPolicy }}
        command: [tini, --, sh, -c]
        args:
          - |
            [ -z "$CONSENT" ] || exec ozone host create {{ .Release.Name }}-manager-0.{{ include "ozone.domain" . }}
            echo 'this Job creates no cluster without the consent of helm install: see "Lost volumes" in docs/operations/kubernetes.md'
        env:
          - name: CONSENT
            valueFrom: {configMapKeyRef: {name: {{ .Release.Name }}-create, key: consent, optional: true}}
          # The image's directory is on a volume, which this pod lacks.
          - {name: OZONE_CONF_DIR, value: /tmp}
          {{- include "ozone.secretVariable" (list . "OZONE_MANAGER_SECRET" "manager" false) | nindent 10 }}
        resources:
          requests: {cpu: 10m, memory: 32Mi}
        securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
    # In a container of its own, so that its retries do not repeat the creation.
    containers:
      - name: delete-consent
        image: {{ .Values.image | quote }}
        imagePullPolicy: {{ .Values.imagePullPolicy }}
        command: [tini, --, sh, -ec]
        args:
          - |
            cd /var/run/secrets/kubernetes.io/serviceaccount
            status=$(curl -sS --max-time 60 --cacert ca.crt --oauth2-bearer "$(cat token)" -X DELETE -o /dev/null -w '%{http_code}' \
              "https://${KUBERNETES_PORT#tcp://}/api/v1/namespaces/{{ .Release.Namespace }}/configmaps/{{ .Release.Name }}-create")
            echo "the deletion of the consent has the HTTP status $status"
            [ "$status" = 200 ] || [ "$status" = 404 ]
        resources:
          requests: {cpu: 10m, memory: 32Mi}
        securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end }}
{{- $name := print .Release.Name "-create" }}
{{- $job := lookup "batch/v1" "Job" .Release.Namespace $name }}
{{- $spec := dig "metadata" "annotations" "ozone/spec" "" $job }}
{{- if and .Release.IsInstall .Values.createCluster }}
{{- $spec = $spec | default (include "ozone.creation" . | fromYaml | toJson) }}
---
# A rollback restores a deleted Job, but not this hook, without which the Job does nothing.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "ozone.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install
data: {consent: "true"}
{{- end }}
{{- /* This lookup is empty only in `helm template`, whose output must not have two objects with one name. */}}
{{- if lookup "batch/v1" "Job" .Release.Namespace "" }}
{{- $isCreating := and $job (not (dig "status" "succeeded" 0 $job)) }}
---
# Deletes a consent that its Job has left: one that has not completed, or one of release 0.5.0.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  annotations:
    helm.sh/hook: pre-rollback,pre-delete{{ if not $isCreating }},pre-upgrade{{ end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
{{- if $spec }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- include "ozone.labels" . | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{- include "ozone.labels" . | nindent 4 }}
rules: [{apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}], verbs: [delete]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "ozone.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}]
---
# Kubernetes never repeats a completed Job, so pods that lose all volumes get no second cluster.
# Each revision keeps the Job as it was installed, because its pod template is immutable.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels: {{- include "ozone.labels" . | nindent 4 }}
  annotations:
    ozone/spec: {{ quote $spec }}
spec: {{ $spec }}
{{- end }}
