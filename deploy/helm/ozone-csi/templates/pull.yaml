{{- /* Helm does not wait for a DaemonSet that is a hook, so each node gets a Pod. A lost node has no ready plugin, and is skipped. */}}
{{- $labels := include "csi.labels" (list . "node") | fromYaml }}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
{{- $own := .metadata.labels | default dict }}
{{- $isPlugin := true }}
{{- range $key, $value := $labels }}
{{- $isPlugin = and $isPlugin (eq (get $own $key) $value) }}
{{- end }}
{{- $isReady := false }}
{{- range .status.conditions }}
{{- if eq .type "Ready" }}{{ $isReady = eq .status "True" }}{{ end }}
{{- end }}
{{- if and $isPlugin $isReady (ne (first .spec.containers).image $.Values.image) }}
---
# Pulls the new image while the old plugin still serves the mounts. The DaemonSet would stop that plugin first.
apiVersion: v1
kind: Pod
metadata:
  name: {{ .metadata.name }}-pull
  labels: {{- include "csi.labels" (list $ "pull") | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
spec:
  nodeName: {{ quote .spec.nodeName }}
  restartPolicy: Never
  # The next attempt reuses the name, and would take the end of this Pod for its own failure.
  terminationGracePeriodSeconds: 0
  automountServiceAccountToken: false
  enableServiceLinks: false
  imagePullSecrets: {{ toJson $.Values.imagePullSecrets }}
  tolerations: [{operator: Exists}]
  # It requests no resources, so that it fits on a full node.
  containers:
    - name: pull
      {{- include "csi.image" $ | nindent 6 }}
      args: [--version]
      {{- include "csi.unprivileged" $ | nindent 6 }}
{{- end }}
{{- end }}
