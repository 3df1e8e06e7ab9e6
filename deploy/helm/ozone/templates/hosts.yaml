# Gives each pod a lasting name. Pods need each other's names to become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-hosts
  labels: {{- include "ozone.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "ozone.selector" . | nindent 4 }}
  ports:
    - {name: host, port: 9899}
    # For Prometheus. A target port with a name selects only the pods that declare it.
    - {name: console, port: 9888, targetPort: console}
    {{- range include "ozone.metricsPorts" . | fromYaml }}
    - {name: {{ .name }}, port: {{ .port }}, targetPort: {{ .name }}}
    {{- end }}
---
# The managers read both as files, and so admit new pods without a restart. Clients read `managers` too.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-hosts
  labels: {{- include "ozone.labels" . | nindent 4 }}
data:
  managers: {{ include "ozone.hosts" (list . "manager" ",") | quote }}
  datanodes: {{ include "ozone.hosts" (list . "datanode" "\n") | quote }}
---
# Managers have datanodes too, so a budget for each kind would let two copies go at once.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "ozone.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "ozone.selector" . | nindent 6 }}
