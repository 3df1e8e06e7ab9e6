# docs/operations/kubernetes.md explains these values.

# Required: the image of the Dockerfile, with a tag that names its version.
image: ""
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# Whether `helm install` begins a new cluster on empty volumes. With false, the pods wait, as for a restore.
createCluster: true

# Each runs SCM, the OM, a datanode, an S3 gateway and the console.
managers:
  # 1 or 3.
  replicas: 3
  # Kubernetes refuses a later change. Expand the claims themselves instead.
  storage:
    size: 100Gi
    className: ""
  resources:
    requests:
      cpu: "1"
      memory: 2Gi
  nodeSelector: {}
  tolerations: []

# Further pods that only store data.
datanodes:
  replicas: 0
  storage:
    size: 100Gi
    className: ""
  resources:
    requests:
      cpu: 500m
      memory: 1Gi
  nodeSelector: {}
  tolerations: []

# Lets several pods run on one node. Its loss then takes several copies of the data.
shareNodes: false

# Keys of docs/reference/settings.md for all pods, such as {ozone.backup.interval: 30m}. Quote numbers.
settings: {}

s3:
  service:
    type: ClusterIP
    annotations: {}

console:
  service:
    type: ClusterIP
    annotations: {}

# The certificate of S3 and the console.
tls:
  # Your own Secret, with tls.crt and tls.key.
  secretName: ""
  # Further host names or IP addresses in the generated one.
  hosts: []

# Your own Secret, with accessKey, secretKey, manager, managerPublicKey and datanode, and optionally client and administrator.
secretName: ""

# For the files that settings name, such as the key of backups.
extraVolumes: []
extraVolumeMounts: []

podAnnotations: {}
clusterDomain: cluster.local
