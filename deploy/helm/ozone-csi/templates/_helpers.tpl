{{/* The labels of a component. Takes the root context and its name. */}}
{{- define "csi.labels" -}}
app.kubernetes.io/name: ozone-csi
app.kubernetes.io/instance: {{ (index . 0).Release.Name }}
app.kubernetes.io/component: {{ index . 1 }}
{{- end }}

{{- define "csi.image" -}}
image: {{ required "set `image` to the image of Ozone" .Values.image | quote }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
{{- end }}

{{/* Not empty if Kubernetes has the snapshot API. */}}
{{- define "csi.hasSnapshots" -}}
{{ if .Capabilities.APIVersions.Has "snapshot.storage.k8s.io/v1" }}true{{ end }}
{{- end }}

{{- define "csi.unprivileged" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/*
The probes of a plugin. Takes its socket. The kubelet's own gRPC probe cannot reach a Unix socket, so curl sends the empty request of
Identity/Probe, whose reply is five bytes too. That call does not ask the cluster, so an outage restarts no plugin.
The image of release 0.5.0 has no curl.
*/}}
{{- define "csi.probes" -}}
{{- $script := `command -v curl >/dev/null || exec test -S "$0"
head -c 5 /dev/zero | curl -fsS --max-time 15 --noproxy '*' --unix-socket "$0" --http2-prior-knowledge -H 'content-type: application/grpc' -H 'te: trailers' --data-binary @- http://localhost/csi.v1.Identity/Probe | wc -c | grep -qx 5` }}
{{- $exec := dict "command" (list "sh" "-c" $script .) | toJson -}}
startupProbe: {exec: {{ $exec }}, timeoutSeconds: 20, periodSeconds: 2, failureThreshold: 300}
readinessProbe: {exec: {{ $exec }}, timeoutSeconds: 20, periodSeconds: 30, failureThreshold: 3}
# A restart of the node plugin stalls all volumes of its node, so a short overload must not cause one.
livenessProbe: {exec: {{ $exec }}, timeoutSeconds: 20, periodSeconds: 30, failureThreshold: 6}
{{- end }}

{{/* The settings that both pods of a node share. */}}
{{- define "csi.onEachNode" -}}
automountServiceAccountToken: false
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.node.nodeSelector }}
tolerations: {{ toJson .Values.node.tolerations }}
priorityClassName: {{ .Values.node.priorityClassName | quote }}
securityContext: {runAsUser: 0, runAsGroup: 0}
# A mount inspects its callers. Its connection also keeps the PID namespace of its first server.
hostPID: true
{{- end }}

{{/* Obtains certificates from the chart `ozone`. Takes the root context, and `administrator` or `client`. */}}
{{- define "csi.join" -}}
{{- $root := index . 0 }}{{ $kind := index . 1 }}{{ $cluster := $root.Values.cluster }}
{{- if not $cluster.externalSecretName -}}
initContainers:
  - name: join
    {{- include "csi.image" $root | nindent 4 }}
    args: [host, run, "--kind={{ $kind }}", "--managers=$(MANAGERS)", "--dir=/var/lib/ozone/host"]
    env:
      - {name: TINI_SUBREAPER, value: "1"}
      - name: MANAGERS
        valueFrom: {configMapKeyRef: {name: "{{ $cluster.release }}-hosts", key: managers}}
      - name: OZONE_{{ upper $kind }}_SECRET
        valueFrom: {secretKeyRef: {name: {{ $cluster.secretName | default $cluster.release | quote }}, key: {{ $kind }}}}
      - name: OZONE_MANAGER_PUBLIC_KEY
        valueFrom: {secretKeyRef: {name: {{ $cluster.secretName | default $cluster.release | quote }}, key: managerPublicKey}}
    securityContext: {allowPrivilegeEscalation: false{{ if eq $kind "administrator" }}, capabilities: {drop: [ALL]}{{ end }}}
    volumeMounts: [{name: cluster, mountPath: /var/lib/ozone}]
{{- end }}
{{- end }}

{{/* The options that select an external cluster. Takes the root context and the key of the certificate. */}}
{{- define "csi.externalArgs" -}}
{{- if (index . 0).Values.cluster.externalSecretName -}}
- --conf=/var/lib/ozone/ozone-site.xml
- --set=ozone.security.client.certificate.file=/var/lib/ozone/{{ index . 1 }}
{{- end }}
{{- end }}

{{/* The volume with those files. A pod gets only its own certificate. */}}
{{- define "csi.externalVolume" -}}
secret:
  secretName: {{ (index . 0).Values.cluster.externalSecretName | quote }}
  defaultMode: 256
  items: [{key: ozone-site.xml, path: ozone-site.xml}, {key: {{ index . 1 }}, path: {{ index . 1 }}}]
{{- end }}
