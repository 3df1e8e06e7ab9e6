apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-controller
  labels: {{- include "csi.labels" (list . "controller") | nindent 4 }}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- include "csi.labels" (list . "controller") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "csi.labels" (list . "controller") | nindent 8 }}
    spec:
      serviceAccountName: {{ .Release.Name }}-controller
      enableServiceLinks: false
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.controller.nodeSelector }}
      tolerations: {{ toJson .Values.controller.tolerations }}
      # The user of the image. The sidecars need it for the socket.
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      {{- include "csi.join" (list . "administrator") | nindent 6 }}
      containers:
        - name: plugin
          {{- include "csi.image" . | nindent 10 }}
          args:
            {{- include "csi.externalArgs" (list . "admin.pem") | nindent 12 }}
            - csi
            - controller
            - /csi/csi.sock
            {{- with .Values.cluster.volume }}
            - --volume={{ . }}
            {{- end }}
          {{- include "csi.probes" "/csi/csi.sock" | nindent 10 }}
          resources: {{ toJson .Values.controller.resources }}
          {{- include "csi.unprivileged" . | nindent 10 }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: cluster, mountPath: /var/lib/ozone}
        {{- range $name := list "provisioner" "resizer" "snapshotter" }}
        {{- $sidecar := get $.Values.sidecars $name }}
        {{- if and $sidecar.enabled (or (ne $name "snapshotter") (include "csi.hasSnapshots" $)) }}
        - name: {{ $name }}
          image: "{{ required "set `sidecars.registry` to the prefix of the images of the CSI sidecars" $.Values.sidecars.registry }}/{{ $sidecar.image }}"
          args:
            - --csi-address=/csi/csi.sock
            - --timeout=90s
            # The pod of a node that is cut off may still run.
            - --leader-election
            {{- if eq $name "resizer" }}
            - --handle-volume-inuse-error=false
            {{- end }}
          resources: {{ toJson $.Values.sidecars.resources }}
          {{- include "csi.unprivileged" $ | nindent 10 }}
          volumeMounts: [{name: socket, mountPath: /csi}]
        {{- end }}
        {{- end }}
      volumes:
        - {name: socket, emptyDir: {}}
        - name: cluster
          {{- if .Values.cluster.externalSecretName }}
          {{- include "csi.externalVolume" (list . "admin.pem") | nindent 10 }}
          {{- else }}
          emptyDir: {}
          {{- end }}
