{{- /*
Pulls the image of this revision before a rollback to it. Helm then runs the hooks as they were rendered here, so they cannot name
the nodes, as those of pull.yaml do. The lookup is empty only in `helm template`, whose output must not have them.
*/}}
{{- define "csi.rollbackHook" -}}
metadata:
  name: {{ (index . 0).Release.Name }}-pull
  annotations:
    helm.sh/hook: pre-rollback
    helm.sh/hook-weight: {{ index . 1 | quote }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
{{- end }}
{{- if lookup "v1" "Pod" .Release.Namespace "" }}
{{- $name := print .Release.Name "-pull" }}
apiVersion: v1
kind: ServiceAccount
{{ include "csi.rollbackHook" (list . 0) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "csi.rollbackHook" (list . 0) }}
rules: [{apiGroups: [apps], resources: [daemonsets], resourceNames: [{{ $name }}, {{ .Release.Name }}-store], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "csi.rollbackHook" (list . 1) }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}]
---
apiVersion: apps/v1
kind: DaemonSet
{{ include "csi.rollbackHook" (list . 1) }}
spec:
  selector:
    matchLabels: {{- include "csi.labels" (list . "pull") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "csi.labels" (list . "pull") | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.node.nodeSelector }}
      tolerations: {{ toJson .Values.node.tolerations }}
      # It requests no resources, so that it fits on a full node.
      containers:
        - name: pull
          {{- include "csi.image" . | nindent 10 }}
          command: [tini, --, sleep, infinity]
          {{- include "csi.unprivileged" . | nindent 10 }}
---
# Helm waits for this Pod, but not for the DaemonSet. A lost node has no ready store, and is skipped.
apiVersion: v1
kind: Pod
{{ include "csi.rollbackHook" (list . 2) }}
spec:
  restartPolicy: OnFailure
  # The next attempt reuses the name, and would take the end of this Pod for its own failure.
  terminationGracePeriodSeconds: 0
  serviceAccountName: {{ $name }}
  imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
  nodeSelector: {{ toJson .Values.controller.nodeSelector }}
  tolerations: {{ toJson .Values.controller.tolerations }}
  containers:
    - name: wait
      {{- include "csi.image" . | nindent 6 }}
      command: [tini, --, sh, -ec]
      args:
        - |
          cd /var/run/secrets/kubernetes.io/serviceaccount
          count() {
            curl -fsS --max-time 60 --cacert ca.crt --oauth2-bearer "$(cat token)" \
              "https://${KUBERNETES_PORT#tcp://}/apis/apps/v1/namespaces/{{ .Release.Namespace }}/daemonsets/{{ .Release.Name }}-$1" |
              grep -oP "\"$2\": *\\K[0-9]+"
          }
          while sleep 2; do
            ready=$(count pull numberReady)
            all=$(count pull desiredNumberScheduled)
            echo "$ready of $all nodes have the image"
            if [ "$ready" -gt 0 ] && [ "$ready" -ge "$all" ] || [ "$ready" -ge "$(count store numberReady)" ]; then break; fi
          done
      {{- include "csi.unprivileged" . | nindent 6 }}
{{- end }}
