apiVersion: v2
name: ozone-csi
description: The CSI driver of Ozone, which gives buckets to pods as shared volumes
type: application
version: 0.7.0
appVersion: 0.7.0
# An older kubelet does not encode the socket's path in its requests for registration.
kubeVersion: ">=1.29.0-0"
