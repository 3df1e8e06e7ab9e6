{{- if not .Values.secretName }}
{{- $old := (lookup "v1" "Secret" .Release.Namespace .Release.Name).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "ozone.labels" . | nindent 4 }}
  annotations:
    # The claims outlast the release too.
    helm.sh/resource-policy: keep
data:
  accessKey: {{ $old.accessKey | default (b64enc "root") | quote }}
  {{- $private := $old.manager | default "" | b64dec | default (index (genPrivateKey "ed25519" | splitList "\n") 1) }}
  manager: {{ b64enc $private | quote }}
  managerPublicKey: {{ include "ozone.publicKey" $private | b64enc | quote }}
  {{- range list "secretKey" "datanode" "client" "administrator" }}
  {{ . }}: {{ get $old . | default (randAlphaNum 40 | b64enc) | quote }}
  {{- end }}
{{- end }}
{{- if and .Values.tls.secretName .Values.tls.hosts }}
{{- fail "tls.hosts has no effect with tls.secretName: put the names into your certificate" }}
{{- end }}
{{- if not .Values.tls.secretName }}
{{- $name := print .Release.Name "-tls" }}
{{- $hosts := concat (list "localhost" (print "*." (include "ozone.domain" .))) .Values.tls.hosts }}
{{- range list "s3" "console" }}
{{- $service := printf "%s-%s" $.Release.Name . }}
{{- $qualified := printf "%s.%s" $service $.Release.Namespace }}
{{- $hosts = concat $hosts (list $service $qualified (print $qualified ".svc") (print $qualified ".svc." $.Values.clusterDomain)) }}
{{- end }}
{{- $data := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
{{- /* New names get a new certificate of the same CA, so that clients keep their ca.crt. */}}
{{- if ne (get $data "hosts") (join "," $hosts | b64enc) }}
{{- $ca := dict }}
{{- if hasKey $data "ca.key" }}
{{- $ca = buildCustomCert (get $data "ca.crt") (get $data "ca.key") }}
{{- else }}
{{- $ca = genCA (print .Release.Name "-ca") 3650 }}
{{- end }}
{{- /* Clients do not compare an address with the names of a certificate. */}}
{{- $addresses := list "127.0.0.1" }}
{{- $names := list }}
{{- range $hosts }}
{{- if regexMatch "^[0-9.]+$|:" . }}
{{- $addresses = append $addresses . }}
{{- else }}
{{- $names = append $names . }}
{{- end }}
{{- end }}
{{- $own := genSignedCert (print .Release.Name "-s3") $addresses $names 3650 $ca }}
{{- $data = dict }}
{{- range $key, $text := dict "hosts" (join "," $hosts) "ca.crt" $ca.Cert "ca.key" $ca.Key "tls.crt" $own.Cert "tls.key" $own.Key }}
{{- $_ := set $data $key (b64enc $text) }}
{{- end }}
{{- end }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ $name }}
  labels: {{- include "ozone.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
data: {{- toYaml $data | nindent 2 }}
{{- end }}
