{{- $node := .Values.node }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Release.Name }}-node
  labels: {{- include "csi.labels" (list . "node") | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "csi.labels" (list . "node") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "csi.labels" (list . "node") | nindent 8 }}
    spec:
      {{- include "csi.onEachNode" . | nindent 6 }}
      # The mounts commit their changes before they exit.
      terminationGracePeriodSeconds: 120
      {{- include "csi.join" (list . "client") | nindent 6 }}
      containers:
        - name: plugin
          {{- include "csi.image" . | nindent 10 }}
          args:
            {{- include "csi.externalArgs" (list . "mount.pem") | nindent 12 }}
            - csi
            - node
            - {{ $node.kubeletDir }}/plugins/ozone.csi/csi.sock
            - --name=$(NODE)
            - --state-dir=/run/ozone-csi/mounts
            - --descriptor-store=/run/ozone-csi/store/socket
            - --registry={{ $node.kubeletDir }}/plugins_registry
          env:
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            # With hostPID, the image's init is not process 1.
            - {name: TINI_SUBREAPER, value: "1"}
          {{- include "csi.probes" (print $node.kubeletDir "/plugins/ozone.csi/csi.sock") | nindent 10 }}
          resources: {{ toJson $node.resources }}
          securityContext: {privileged: true}
          volumeMounts:
            - {name: kubelet, mountPath: {{ quote $node.kubeletDir }}, mountPropagation: Bidirectional}
            - {name: cluster, mountPath: /var/lib/ozone}
            - {name: mounts, mountPath: /run/ozone-csi/mounts}
            - {name: store, mountPath: /run/ozone-csi/store}
      volumes:
        - {name: kubelet, hostPath: {path: {{ quote $node.kubeletDir }}, type: Directory}}
        - {name: mounts, hostPath: {path: "{{ $node.stateDir }}/mounts", type: DirectoryOrCreate}}
        - {name: store, hostPath: {path: "{{ $node.stateDir }}/store", type: DirectoryOrCreate}}
        - name: cluster
          {{- if .Values.cluster.externalSecretName }}
          {{- include "csi.externalVolume" (list . "mount.pem") | nindent 10 }}
          {{- else }}
          hostPath: {path: "{{ $node.stateDir }}/cluster", type: DirectoryOrCreate}
          {{- end }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Release.Name }}-store
  labels: {{- include "csi.labels" (list . "store") | nindent 4 }}
spec:
  # A mount ends if its server and the store are down at once. So an upgrade leaves these pods running.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {{- include "csi.labels" (list . "store") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "csi.labels" (list . "store") | nindent 8 }}
    spec:
      {{- include "csi.onEachNode" . | nindent 6 }}
      containers:
        - name: store
          {{- include "csi.image" . | nindent 10 }}
          args: [descriptor-store, /run/ozone-csi/store/socket]
          env: [{name: TINI_SUBREAPER, value: "1"}]
          resources: {{ toJson $node.storeResources }}
          # A security module may keep a confined container from receiving the descriptors of a privileged one.
          securityContext: {privileged: true}
          volumeMounts: [{name: store, mountPath: /run/ozone-csi/store}]
      volumes:
        - {name: store, hostPath: {path: "{{ $node.stateDir }}/store", type: DirectoryOrCreate}}
