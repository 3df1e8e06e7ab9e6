{{- /* A pod's label has 63 characters, for this name, "-datanode-", and a hash of 10. */}}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,42}$" .Release.Name) }}
{{- fail "choose another release name: it must begin with a letter, and have at most 43 characters and no dot" }}
{{- end }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (print .Release.Name "-manager") }}
{{- if gt (int (dig "spec" "replicas" 0 $running)) (int .Values.managers.replicas) }}
{{- fail "managers.replicas cannot shrink: the remaining manager would have no quorum" }}
{{- end }}
{{- $settings := .Values.settings | default dict | deepCopy }}
{{- if lt (add .Values.managers.replicas .Values.datanodes.replicas) 3 }}
{{- $settings = merge $settings (dict "ozone.server.default.replication" "ONE" "ozone.scm.min.replication" "ONE") }}
{{- end }}
{{- $readsZones := include "ozone.readsZones" . }}
{{- range $kind := list "manager" "datanode" }}
{{- $own := get $.Values (print $kind "s") }}
{{- $isManager := eq $kind "manager" }}
{{- include "ozone.checkClaims" (list $ $kind) }}
{{- $disks := list }}
{{- range $own.disks }}
{{- /* The top of a volume may belong to root. */}}
{{- $disks = append $disks (printf "[%s]/var/lib/ozone-disks/%s/data" (.type | default "DISK") .name) }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $.Release.Name }}-{{ $kind }}
  labels: {{- include "ozone.labels" $ | nindent 4 }}
spec:
  replicas: {{ $own.replicas }}
  serviceName: {{ $.Release.Name }}-hosts
  # No pod becomes ready alone. An update still replaces one at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "ozone.selector" $ | nindent 6 }}
      app.kubernetes.io/component: {{ $kind }}
  template:
    metadata:
      labels:
        {{- include "ozone.selector" $ | nindent 8 }}
        app.kubernetes.io/component: {{ $kind }}
        {{- with omit ($.Values.podLabels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations: {{- merge (deepCopy ($.Values.podAnnotations | default dict)) (dict "kubectl.kubernetes.io/default-container" "ozone") | toYaml | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # A pod waits up to two minutes for its turn, and then stops its services.
      terminationGracePeriodSeconds: 240
      securityContext: {{ include "ozone.podSecurityContext" $ }}
      {{- with $.Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $own.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $own.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- include "ozone.placement" (list $ $kind) | nindent 6 }}
      {{- if $readsZones }}
      serviceAccountName: {{ $.Release.Name }}-hosts
      # Kubernetes would add this alias itself. It would then outlast a rollback, and name a deleted account.
      serviceAccount: {{ $.Release.Name }}-hosts
      initContainers:
        - name: zone
          image: {{ $.Values.image | quote }}
          imagePullPolicy: {{ $.Values.imagePullPolicy }}
          {{- include "ozone.script" (list $ "zone.sh") | nindent 10 }}
          env:
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: ZONE_FILE, value: /var/lib/ozone/zone}
          # These add nothing to the requests of the pod, and keep its class of service.
          resources: {{- toYaml $own.resources | nindent 12 }}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: data, mountPath: /var/lib/ozone}
            - {name: tmp, mountPath: /tmp}
            # The servers get no token.
            - {name: zone-token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
      {{- end }}
      containers:
        - name: ozone
          image: {{ required "set image: see docs/operations/kubernetes.md" $.Values.image | quote }}
          imagePullPolicy: {{ $.Values.imagePullPolicy }}
          {{- include "ozone.script" (list $ "start.sh") | nindent 10 }}
          args:
            - --kind={{ $kind }}
            - --address=$(POD_NAME).{{ include "ozone.domain" $ }}
            - --dir=/var/lib/ozone/host
            {{- if $isManager }}
            - --managers=/etc/ozone-hosts/managers
            - --datanodes=/etc/ozone-hosts/datanodes
            - --set=ozone.web.tls.certificate.file=/etc/ozone-tls/tls.crt
            - --set=ozone.web.tls.key.file=/etc/ozone-tls/tls.key
            {{- else }}
            - --managers={{ include "ozone.hosts" (list $ "manager" ",") }}
            {{- end }}
            {{- /* Kubernetes expands "$(NAME)" and "$$" in arguments. */}}
            {{- range $key, $value := $settings }}
            - {{ printf "--set=%s=%v" $key $value | replace "$" "$$" | quote }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            {{- /* Release 0.5.0 refuses this key. --set would leave it on the volume, and so break a rollback. */}}
            {{- if not (or (regexMatch ":v?0\\.5\\.[^/]*$" $.Values.image) (hasKey $settings "ozone.machine")) }}
            - name: OZONE-SITE.XML_ozone.machine
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
            {{- end }}
            {{- if $readsZones }}
            - {name: ZONE_FILE, value: /var/lib/ozone/zone}
            {{- end }}
            {{- with $disks }}
            - {name: DISKS, value: {{ join "," . | quote }}}
            - {name: FIRST_DISK, value: /var/lib/ozone/host/hdds}
            {{- end }}
            {{- include "ozone.secretVariable" (list $ "OZONE_DATANODE_SECRET" "datanode" false) | nindent 12 }}
            {{- if $isManager }}
            {{- include "ozone.secretVariable" (list $ "OZONE_MANAGER_SECRET" "manager" false) | nindent 12 }}
            {{- include "ozone.secretVariable" (list $ "OZONE_CLIENT_SECRET" "client" true) | nindent 12 }}
            {{- include "ozone.secretVariable" (list $ "OZONE_ADMINISTRATOR_SECRET" "administrator" true) | nindent 12 }}
            {{- include "ozone.secretVariable" (list $ "OZONE_ACCESS_KEY" "accessKey" false) | nindent 12 }}
            {{- include "ozone.secretVariable" (list $ "OZONE_SECRET_KEY" "secretKey" false) | nindent 12 }}
            {{- else }}
            {{- include "ozone.secretVariable" (list $ "OZONE_MANAGER_PUBLIC_KEY" "managerPublicKey" false) | nindent 12 }}
            {{- end }}
            {{- with $.Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: host, containerPort: 9899}
            {{- range $service, $port := include "ozone.metricsPorts" $ | fromYaml }}
            {{- if or $isManager (eq $service "datanode") }}
            - {name: {{ $port.name }}, containerPort: {{ $port.port }}}
            {{- end }}
            {{- end }}
            {{- if $isManager }}
            - {name: s3, containerPort: 9878}
            - {name: console, containerPort: 9888}
            {{- end }}
          # This depends on no other pod.
          livenessProbe:
            httpGet: {path: /live, port: host}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /ready, port: host}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 5
          {{- if $isManager }}
          # The Services send new connections here until each node has seen the deletion.
          lifecycle:
            preStop:
              exec:
                command: [sleep, "3"]
          {{- end }}
          resources: {{- toYaml $own.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/ozone}
            {{- range $own.disks }}
            - {name: disk-{{ .name }}, mountPath: /var/lib/ozone-disks/{{ .name }}}
            {{- end }}
            - {name: tmp, mountPath: /tmp}
            {{- if $isManager }}
            - {name: hosts, mountPath: /etc/ozone-hosts}
            - {name: tls, mountPath: /etc/ozone-tls}
            {{- end }}
            {{- with $.Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- if $readsZones }}
        - name: zone-token
          projected:
            sources:
              - serviceAccountToken: {path: token}
              - configMap: {name: kube-root-ca.crt}
        {{- end }}
        {{- if $isManager }}
        - name: hosts
          configMap: {name: {{ $.Release.Name }}-hosts}
        - name: tls
          secret:
            secretName: {{ $.Values.tls.secretName | default (print $.Release.Name "-tls") }}
            items:
              - {key: tls.crt, path: tls.crt}
              - {key: tls.key, path: tls.key}
        {{- end }}
        {{- with $.Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates: {{- include "ozone.claims" $own | trim | nindent 4 }}
{{- end }}
