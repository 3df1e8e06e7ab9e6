apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: ozone.csi
spec:
  attachRequired: false
  podInfoOnMount: false
  # The kubelet passes the group to the node plugin, and changes no file itself.
  fsGroupPolicy: File
  volumeLifecycleModes: [Persistent]
{{- with .Values.storageClass }}
{{- if .name }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ .name | quote }}
  annotations:
    storageclass.kubernetes.io/is-default-class: {{ .isDefault | quote }}
provisioner: ozone.csi
parameters:
  replication: {{ .replication }}
allowVolumeExpansion: true
reclaimPolicy: {{ .reclaimPolicy }}
mountOptions: {{ toJson .mountOptions }}
{{- end }}
{{- end }}
{{- if and .Values.snapshotClass.name (include "csi.hasSnapshots" .) }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: {{ .Values.snapshotClass.name | quote }}
driver: ozone.csi
deletionPolicy: {{ .Values.snapshotClass.deletionPolicy }}
{{- end }}
