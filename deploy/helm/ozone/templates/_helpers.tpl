{{/* Selects all pods of the release. */}}
{{- define "ozone.selector" -}}
app.kubernetes.io/name: ozone
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "ozone.labels" -}}
{{ include "ozone.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The domain of the pods' names. */}}
{{- define "ozone.domain" -}}
{{ .Release.Name }}-hosts.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The names of the pods of one kind. Takes the root, the kind, and a separator. */}}
{{- define "ozone.hosts" -}}
{{- $root := index . 0 }}
{{- $kind := index . 1 }}
{{- $names := list }}
{{- range until (int (get $root.Values (print $kind "s")).replicas) }}
{{- $names = append $names (printf "%s-%s-%d.%s" $root.Release.Name $kind . (include "ozone.domain" $root)) }}
{{- end }}
{{- join (index . 2) $names }}
{{- end }}

{{/* The public half of an Ed25519 key, both in DER and Base64. Helm computes it only as a part of a certificate. */}}
{{- define "ozone.publicKey" -}}
{{- $pem := printf "-----BEGIN PRIVATE KEY-----\n%s\n-----END PRIVATE KEY-----\n" (trim .) }}
{{- $certificate := regexReplaceAll "-----[A-Z ]+-----|\n" (genCAWithKey "managers" 1 $pem).Cert "" | b64dec }}
{{- $prefix := b64dec "MCowBQYDK2VwAyEA" }}
{{- index (splitList $prefix $certificate) 1 | trunc 32 | print $prefix | b64enc }}
{{- end }}

{{/* An environment variable from the Secret. Takes the root, the variable, the key, and whether it is optional. */}}
{{- define "ozone.secretVariable" -}}
{{- $root := index . 0 -}}
- name: {{ index . 1 }}
  valueFrom:
    secretKeyRef:
      name: {{ $root.Values.secretName | default $root.Release.Name }}
      key: {{ index . 2 }}
      optional: {{ index . 3 }}
{{- end }}
