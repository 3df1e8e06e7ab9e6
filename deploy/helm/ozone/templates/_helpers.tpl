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

{{/* Not empty if the pods read their zones. `helm upgrade --reuse-values` lacks all values that release 0.5.0 does not have. */}}
{{- define "ozone.readsZones" -}}
{{ if ne (toString .Values.readZones) "false" }}true{{ end }}
{{- end }}

{{/* The command that runs a file in scripts/. Takes the root and its name. Kubernetes would expand "$(NAME)" and "$$". */}}
{{- define "ozone.script" -}}
command:
  - tini
  - --
  - bash
  - -c
  - |
    {{- (index . 0).Files.Get (print "scripts/" (index . 1)) | trim | replace "$" "$$" | nindent 4 }}
  - {{ index . 1 }}
{{- end }}

{{/* Applies podSecurityContext to the defaults, as JSON. OnRootMismatch: each start would otherwise visit all blocks, and open the keys to the group. */}}
{{- define "ozone.podSecurityContext" -}}
{{- $context := dict "runAsNonRoot" true "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001
  "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- range $key, $value := .Values.podSecurityContext }}
{{- if kindIs "invalid" $value }}{{ $_ := unset $context $key }}{{ else }}{{ $_ := set $context $key $value }}{{ end }}
{{- end }}
{{- toJson $context }}
{{- end }}

{{/* The affinity and the spread of the pods of one kind. Takes the root and the kind. */}}
{{- define "ozone.placement" -}}
{{- $root := index . 0 }}{{ $kind := index . 1 }}
{{- $own := get $root.Values (print $kind "s") }}
{{- $all := include "ozone.selector" $root | fromYaml }}
{{- $ofKind := dict "matchLabels" (merge (dict "app.kubernetes.io/component" $kind) $all) }}
{{- $rule := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $all) }}
{{- if $root.Values.shareNodes }}
{{- $rule = "preferredDuringSchedulingIgnoredDuringExecution" }}
{{- $term = dict "weight" 100 "podAffinityTerm" (set $term "labelSelector" $ofKind) }}
{{- end }}
{{- $affinity := $own.affinity | default dict | deepCopy }}
{{- $apart := $affinity.podAntiAffinity | default dict }}
{{- $_ := set $affinity "podAntiAffinity" (set $apart $rule (append (get $apart $rule | default list) $term)) -}}
affinity: {{- toYaml $affinity | nindent 2 }}
{{- /* DoNotSchedule would exclude the nodes without the label, and could strand a pod whose volume is in one zone. */}}
{{- $zones := dict "maxSkew" 1 "topologyKey" "topology.kubernetes.io/zone" "whenUnsatisfiable" "ScheduleAnyway" }}
topologySpreadConstraints:
  {{- range $own.topologySpreadConstraints | default (list $zones) }}
  - {{ toJson (set (deepCopy .) "labelSelector" (.labelSelector | default $ofKind)) }}
  {{- end }}
{{- end }}

{{/* The ports with metrics over plain HTTP, by service. */}}
{{- define "ozone.metricsPorts" -}}
datanode: {name: dn-metrics, port: 9882}
om: {name: om-metrics, port: 9874}
s3g: {name: s3g-metrics, port: 19878}
scm: {name: scm-metrics, port: 9876}
{{- end }}
