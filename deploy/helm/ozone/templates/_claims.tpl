{{/* The volumeClaimTemplates for the values of one kind. Without disks, they must remain those of release 0.5.0. */}}
{{- define "ozone.claims" -}}
{{- $claims := list (merge (dict "name" "data") .storage) }}
{{- range .disks }}
{{- $claims = append $claims (merge (dict "name" (print "disk-" .name)) .) }}
{{- end }}
{{- range $claims }}
- metadata:
    name: {{ .name }}
  spec:
    accessModes: [ReadWriteOnce]
    {{- with .className }}
    storageClassName: {{ . | quote }}
    {{- end }}
    resources:
      requests:
        storage: {{ .size }}
{{- end }}
{{- end }}

{{/* A comparable form of volumeClaimTemplates. The sizes are in bytes, because Kubernetes rewrites 1.5Ti as 1536Gi. */}}
{{- define "ozone.claimSummary" -}}
{{- $units := dict "" 1 "m" 0.001 }}
{{- $decimal := 1 }}{{ $binary := 1 }}
{{- range list "k" "M" "G" "T" "P" "E" }}
{{- $decimal = mul $decimal 1000 }}{{ $binary = mul $binary 1024 }}
{{- $_ := set (set $units . $decimal) (print (upper .) "i") $binary }}
{{- end }}
{{- range . }}
{{- $size := .spec.resources.requests.storage }}
{{- $bytes := mulf (regexFind "^[0-9.]+" $size) (get $units (regexFind "[A-Za-z]*$" $size)) }}
{{- printf "%s %s %.0f," .metadata.name (.spec.storageClassName | default "") $bytes }}
{{- end }}
{{- end }}

{{/* Refuses claims that would hide data, or that Kubernetes would reject halfway through an upgrade. Takes the root and the kind. */}}
{{- define "ozone.checkClaims" -}}
{{- $root := index . 0 }}{{ $kind := index . 1 }}
{{- $own := get $root.Values (print $kind "s") }}
{{- $set := print $root.Release.Name "-" $kind }}
{{- $namespace := $root.Release.Namespace }}
{{- $help := `see "Change the claims" in docs/operations/kubernetes.md` }}
{{- $claims := include "ozone.claims" $own | fromYamlArray }}
{{- $names := list }}
{{- range $claims }}
{{- if has .metadata.name $names }}
{{- fail (printf "%ss.disks has the name %s twice: rename one" $kind (trimPrefix "disk-" .metadata.name)) }}
{{- end }}
{{- $names = append $names .metadata.name }}
{{- end }}
{{- if and $own.disks (hasKey ($root.Values.settings | default dict) "hdds.datanode.dir") }}
{{- fail (printf "hdds.datanode.dir in settings would replace %ss.disks: remove one of the two" $kind) }}
{{- end }}
{{- /* The claims outlast their StatefulSet and the release. They have the labels of its selector. */}}
{{- range (lookup "v1" "PersistentVolumeClaim" $namespace "").items }}
{{- $isOwn := eq (dig "labels" "app.kubernetes.io/instance" "" .metadata) $root.Release.Name }}
{{- if and $isOwn (regexMatch (printf "^disk-.+-%s-[0-9]+$" $set) .metadata.name) }}
{{- $number := regexFind "[0-9]+$" .metadata.name }}
{{- $name := trimSuffix (printf "-%s-%s" $set $number) .metadata.name }}
{{- $isDrained := eq (dig "annotations" "ozone/drained" "" .metadata) "true" }}
{{- if and (lt (atoi $number) (int $own.replicas)) (not (has $name $names)) (not $isDrained) }}
{{- fail (printf "%ss.disks lacks %s, whose claim %s may hold data: restore that entry, or drain the disk and run `kubectl -n %s annotate pvc %s ozone/drained=true` (%s)" $kind (trimPrefix "disk-" $name) .metadata.name $namespace .metadata.name $help) }}
{{- end }}
{{- end }}
{{- end }}
{{- with lookup "apps/v1" "StatefulSet" $namespace $set }}
{{- if ne (include "ozone.claimSummary" .spec.volumeClaimTemplates) (include "ozone.claimSummary" $claims) }}
{{- fail (printf "Kubernetes cannot change the claims of the StatefulSet %s: restore %ss.storage and %ss.disks, or first run `kubectl -n %s delete statefulset %s --cascade=orphan`, which keeps its pods and their data (%s)" $set $kind $kind $namespace $set $help) }}
{{- end }}
{{- end }}
{{- end }}
