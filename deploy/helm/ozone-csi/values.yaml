# See docs/operations/kubernetes.md.

# The image of Ozone, with a tag that names its version.
image: ""
imagePullPolicy: IfNotPresent
imagePullSecrets: []

cluster:
  # The release of the chart `ozone` in this namespace.
  release: ozone
  # Its Secret, if that has another name than the release.
  secretName: ""
  # For any other cluster: a Secret with the keys ozone-site.xml, admin.pem and mount.pem.
  externalSecretName: ""
  # The volume of the cluster for new buckets. By default, that of S3.
  volume: ""

storageClass:
  # Empty for none.
  name: ozone
  isDefault: false
  # ONE, THREE, or a scheme such as rs-3-2-1024k.
  replication: THREE
  reclaimPolicy: Delete
  mountOptions: []

# Created only if Kubernetes has the snapshot API.
snapshotClass:
  # Empty for none.
  name: ozone
  deletionPolicy: Delete

# The sidecars of the Kubernetes CSI project. They turn claims and snapshots into calls of the driver.
sidecars:
  # The prefix of their images.
  registry: ""
  provisioner: {enabled: true, image: "csi-provisioner:v5.3.0"}
  resizer: {enabled: true, image: "csi-resizer:v1.14.0"}
  # Runs only if Kubernetes has the snapshot API.
  snapshotter: {enabled: true, image: "csi-snapshotter:v8.3.0"}
  resources:
    requests: {cpu: 10m, memory: 32Mi}

controller:
  resources:
    requests: {cpu: 10m, memory: 64Mi}
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: []

node:
  kubeletDir: /var/lib/kubelet
  # Holds the node's certificate, the records of its mounts, and the socket of its descriptor store.
  stateDir: /var/lib/ozone-csi
  # All mounts of a node run in this container. Set no limits: they would stall or kill every volume.
  resources:
    requests: {cpu: 100m, memory: 256Mi}
  storeResources:
    requests: {cpu: 10m, memory: 32Mi}
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: [{operator: Exists}]
  priorityClassName: system-node-critical
