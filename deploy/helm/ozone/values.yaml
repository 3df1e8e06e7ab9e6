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
  # The claim for metadata. Without disks, it holds the data too. For a later change of either, see "Change the claims".
  storage:
    size: 100Gi
    className: ""
  # One claim for each disk of the datanode, such as {name: fast, size: 1Ti, className: local-ssd, type: SSD}.
  disks: []
  resources:
    requests:
      cpu: "1"
      memory: 2Gi
  nodeSelector: {}
  tolerations: []
  # Adds to the rule of shareNodes.
  affinity: {}
  # Replaces the preference for different zones. The default labelSelector selects the pods of this kind.
  topologySpreadConstraints: []

# Further pods that only store data.
datanodes:
  replicas: 0
  storage:
    size: 100Gi
    className: ""
  disks: []
  resources:
    requests:
      cpu: 500m
      memory: 1Gi
  nodeSelector: {}
  tolerations: []
  affinity: {}
  topologySpreadConstraints: []

# Whether each pod reads the label topology.kubernetes.io/zone of its node. This needs a ClusterRole.
readZones: true

# Lets several pods run on one node. Its loss then takes several copies of the data.
shareNodes: false

# Keys of docs/reference/settings.md for all pods, such as {ozone.backup.interval: 30m}. Quote numbers.
settings: {}

s3:
  service:
    type: ClusterIP
    annotations: {}
  # The controller must use HTTPS to reach the pods. `hosts` has names, and `tls` has the form of an Ingress.
  ingress:
    enabled: false
    className: ""
    annotations: {}
    hosts: []
    tls: []

console:
  service:
    type: ClusterIP
    annotations: {}
  ingress:
    enabled: false
    className: ""
    annotations: {}
    hosts: []
    tls: []

# Needs the Prometheus operator.
serviceMonitor:
  enabled: false
  labels: {}
  # A Secret with a console key, as accessKey and secretKey. Without it, Prometheus gets no findings, and so no alerts.
  consoleSecretName: ""
  # With tls.secretName: how Prometheus verifies the console.
  tlsConfig: {}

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

extraEnv: []
podLabels: {}
podAnnotations: {}
# Each key replaces a default, and null removes one: user, group and fsGroup 10001, runAsNonRoot, and the runtime's seccomp profile.
# Keep the user of existing volumes.
podSecurityContext: {}
clusterDomain: cluster.local
