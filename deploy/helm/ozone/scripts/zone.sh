#!/bin/bash
# The init container: copies the zone of the node $NODE_NAME to $ZONE_FILE. The downward API has no labels of nodes.
# It never fails: neither the API of Kubernetes nor a full volume may keep the data offline.
set -u

account=/var/run/secrets/kubernetes.io/serviceaccount
if ! node=$(curl -fsS --noproxy '*' --max-time 10 --retry 3 --retry-all-errors --cacert $account/ca.crt \
  --oauth2-bearer "$(cat $account/token)" "https://${KUBERNETES_PORT#tcp://}/api/v1/nodes/$NODE_NAME"); then
  echo "cannot read the node $NODE_NAME, so this pod keeps its last zone, if any: let it reach the API of Kubernetes" >&2
  exit 0
fi
zone=$(tr -d ' \n' <<<"$node" | grep -oP '"labels":\{[^}]*"topology\.kubernetes\.io/zone":"\K[^"]+')
echo "the zone of the node $NODE_NAME: ${zone:-none}"
if [[ -z $zone ]]; then
  rm -f "$ZONE_FILE"
else
  echo "$zone" >"$ZONE_FILE.new" && mv "$ZONE_FILE.new" "$ZONE_FILE"
fi
exit 0
