#!/usr/bin/env bash
# Checks the output of the charts, and the scripts of their pods. Needs helm and jq, but no node and no root.
# shellcheck disable=SC2016 # The variables in single quotes are those of jq.
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/steps.sh
PATH=${XDG_CACHE_HOME:-$HOME/.cache}/ozone-tools/kubernetes/bin:$PATH
readonly CHART=deploy/helm/ozone GUIDE=docs/operations/kubernetes.md
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# A chart that converts YAML to JSON.
mkdir -p "$work"/{json/templates,bin}
printf 'apiVersion: v2\nname: json\nversion: 1.0.0\n' >"$work/json/Chart.yaml"
echo '{"all": [{{ range splitList "\n---\n" (.Files.Get "input") }}{{ fromYaml . | toJson }},{{ end }} {}]}' >"$work/json/templates/all.yaml"

# Renders a chart with these options, for `query`.
render() {
  helm template ozone "$@" --namespace ozone --set image="${IMAGE:-ozone:test}" >"$work/json/input" || return
  helm template "$work/json" | sed -n '/^{/,$p' | jq .all >"$work/objects"
}

query() {
  jq -cr 'def all_of($kind): .[] | select(.kind == $kind);
    def set($kind): all_of("StatefulSet") | select(.metadata.name == "ozone-\($kind)") | .spec;
    def pod($kind): set($kind).template.spec;
    def variable($name): .env[] | select(.name == $name) | .value // .valueFrom.fieldRef.fieldPath;'"$1" "$work/objects"
}

expect() {
  local found
  found=$(query "$1")
  [[ $found == "$2" ]] || fail "$1: expected '$2', and got '$found'"
}

upgrade() {
  local immutable='all_of("StatefulSet").spec | del(.replicas, .template)' before
  git archive 2538fa42 $CHART | tar -xC "$work"
  render "$work/$CHART" --set managers.storage.className=local
  before=$(query "$immutable")
  render $CHART --set managers.storage.className=local
  expect "$immutable" "$before"
  expect 'pod("manager").containers[0] | [variable("DISKS")]' '[]'
  # `helm upgrade --reuse-values` replaces values.yaml by that of the old chart.
  local templates
  templates=$(query 'all_of("StatefulSet").spec.template')
  cp -r $CHART "$work/reused"
  cp "$work/$CHART/values.yaml" "$work/reused"
  render "$work/reused"
  expect 'all_of("StatefulSet").spec.template' "$templates"
  IMAGE=ozone:0.5.0 render $CHART
  expect 'pod("manager") | tojson | contains("\"OZONE-SITE.XML_ozone.machine\"")' false
}

placement() {
  render $CHART
  expect 'pod("manager", "datanode").containers[0] | variable("OZONE-SITE.XML_ozone.machine")' $'spec.nodeName\nspec.nodeName'
  expect 'all_of("ClusterRole").rules' '[{"apiGroups":[""],"resources":["nodes"],"verbs":["get"]}]'
  expect 'pod("manager") | [.automountServiceAccountToken, ((.initContainers + .containers)[] | any(.volumeMounts[]; .name == "zone-token"))]' '[false,true,false]'
  expect 'pod("manager").topologySpreadConstraints[] | [.topologyKey, .whenUnsatisfiable, .labelSelector.matchLabels["app.kubernetes.io/component"]]' \
    '["topology.kubernetes.io/zone","ScheduleAnyway","manager"]'
  render $CHART --set-json 'managers.affinity={"nodeAffinity": {}, "podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "own"}]}}' \
    --set 'managers.topologySpreadConstraints[0].topologyKey=hall'
  expect 'pod("manager").affinity | [has("nodeAffinity"), .podAntiAffinity[][].topologyKey]' '[true,"own","kubernetes.io/hostname"]'
  expect '[pod("manager").topologySpreadConstraints[].topologyKey]' '["hall"]'
  render $CHART --set shareNodes=true,readZones=false
  expect 'pod("manager").affinity.podAntiAffinity | keys[]' preferredDuringSchedulingIgnoredDuringExecution
  expect '[all_of("ClusterRole", "ClusterRoleBinding"), (pod("manager") | .initContainers // .serviceAccountName // empty)]' '[]'
}

# Runs the command of a container with these variables, after Kubernetes' expansion of "$$".
run_container() {
  local script
  script=$(query "$1"'.command[4] | gsub("\\$\\$"; "$")')
  env PATH="$work/bin:$PATH" ZONE_FILE="$work/zone" "${@:2}" bash -c "$script" script --kind=manager
}

# Prints the arguments of `ozone` in a manager with these variables.
start() {
  printf '#!/bin/sh\necho "$*"\n' >"$work/bin/ozone"
  chmod +x "$work/bin/ozone"
  run_container 'pod("manager").containers[0]' "$@"
}

# Runs the init container. The API answers with $1, or fails if that is empty.
read_zone() {
  printf '#!/bin/sh\n[ -n "$REPLY" ] && echo "$REPLY"\n' >"$work/bin/curl"
  chmod +x "$work/bin/curl"
  run_container 'pod("manager").initContainers[0]' NODE_NAME=node KUBERNETES_PORT=tcp://api:443 REPLY="$1" &>/dev/null
}

zones() {
  render $CHART
  read_zone ''
  equal "$(start)" 'host run --kind=manager'
  read_zone "$(jq -n '{metadata: {labels: {a: "b", "topology.kubernetes.io/zone": "east-1a"}}}')"
  equal "$(start)" 'host run --set=ozone.rack=/east-1a/default --kind=manager'
  read_zone ''
  equal "$(start)" 'host run --set=ozone.rack=/east-1a/default --kind=manager'
  read_zone '{"metadata":{"labels":{"a":"b"},"annotations":{"topology.kubernetes.io/zone":"west"}}}'
  equal "$(start)" 'host run --kind=manager'
}

disks() {
  block $GUIDE Disks yaml >"$work/disks.yaml"
  render $CHART --values "$work/disks.yaml"
  expect 'set("datanode").volumeClaimTemplates | map([.metadata.name, .spec.storageClassName, .spec.resources.requests.storage] | join(" "))' \
    '["data local-ssd 50Gi","disk-fast local-ssd 2Ti","disk-large local-hdd 16Ti"]'
  expect 'pod("datanode").containers[0] | variable("DISKS")' '[SSD]/var/lib/ozone-disks/fast/data,[DISK]/var/lib/ozone-disks/large/data'
  expect 'pod("datanode").containers[0].volumeMounts[] | select(.name == "disk-large").mountPath' /var/lib/ozone-disks/large
  refuses twice render $CHART --set-json 'managers.disks=[{"name": "a", "size": "1Ti"}, {"name": "a", "size": "2Ti"}]'
  refuses SSD render $CHART --set-json 'managers.disks=[{"name": "a", "size": "1Ti", "type": "TAPE"}]'
  refuses 'would replace' render $CHART --values "$work/disks.yaml" --set 'settings.hdds\.datanode\.dir=/a'

  local first=$work/first container=$work/first/hdds/CID/current/containerDir0/1
  uses() {
    equal "$(start DISKS='[SSD]/a' FIRST_DISK="$first")" "host run --set=hdds.datanode.dir=$1 --kind=manager"
  }
  uses '[SSD]/a'
  mkdir -p "$container"
  touch "$first/hdds/VERSION"
  uses "$first,[SSD]/a"
  touch "$first/hdds/draining"
  uses "$first,[SSD]/a"
  rmdir "$container"
  uses '[SSD]/a'
}

customary_values() {
  block $GUIDE 'Ingress and Prometheus' yaml >"$work/web.yaml"
  render $CHART --values "$work/web.yaml" --set 'podLabels.team=storage,extraEnv[0].name=A,extraEnv[0].value=b' \
    --set podSecurityContext.fsGroup=7,podSecurityContext.runAsUser=null
  expect 'set("datanode") | [.template.metadata.labels.team, .selector.matchLabels.team]' '["storage",null]'
  expect 'pod("datanode").containers[0] | variable("A")' b
  expect '[pod("manager"), all_of("Job").spec.template.spec | .securityContext | .fsGroup, has("runAsUser"), .runAsNonRoot]' '[7,false,true,7,false,true]'
  expect 'all_of("Ingress").spec.rules[] | [.host, .http.paths[].backend.service.name]' '["s3.example.com","ozone-s3"]'
  # Each endpoint leads through the Service to a port of the managers, which has the default of its key.
  expect '(all_of("Service").spec.ports | INDEX(.name) | select(.host)) as $service | (pod("manager").containers[0].ports | INDEX(.name)) as $pod |
    [all_of("ServiceMonitor").spec.endpoints[] | $pod[$service[.port].targetPort].containerPort | tostring] | join(" ")' \
    "$(for key in hdds.datanode ozone.{om,s3g.webadmin,scm,recon}; do
      grep -oP "^\| .$key.http-address. \| .127.0.0.1:\K[0-9]+" docs/reference/settings.md
    done | xargs)"
  refuses 'no host' render $CHART --set console.ingress.enabled=true
  refuses tlsConfig render $CHART --values "$work/web.yaml" --set tls.secretName=own
  render $CHART
  expect '[all_of("Ingress", "ServiceMonitor")]' '[]'
}

# volumes.sh has the probes of plugins that answer.
probes() {
  local command
  render $CHART-csi --set sidecars.registry=none,node.kubeletDir=/kubelet
  expect '[all_of("Deployment", "DaemonSet").spec.template.spec.containers[] | select(.name == "plugin") |
    (.startupProbe, .readinessProbe, .livenessProbe).exec.command[3] == (.args[] | select(endswith(".sock")))]' '[true,true,true,true,true,true]'
  command=$(query 'all_of("Deployment").spec.template.spec.containers[0].livenessProbe.exec.command[2]')
  refuses 'curl: (7)' sh -c "$command" "$work/absent.sock"
}

helm lint --quiet --strict $CHART --set image=ozone:test
helm lint --quiet --strict $CHART-csi --set image=ozone:test,sidecars.registry=none
for check in upgrade placement zones disks customary_values probes; do
  $check
done
echo 'charts: passed'
