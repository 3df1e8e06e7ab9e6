#!/usr/bin/env bash
# Starts three SCMs, three OMs and three datanodes as separate processes, and kills both leaders while a copy runs:
# `scripts/failover-demo.sh OZONE [DIRECTORY_TO_COPY]`. Uses loopback addresses of its own, and removes all at exit.
set -euo pipefail
program=$(realpath "$1")
source=${2:-/usr/include}
dir=$(mktemp -d)
net=127.$((RANDOM % 200 + 20)).$((RANDOM % 250))
declare -A pids

finish() {
  local status=$?
  ((status == 0)) || tail -n 5 "$dir"/*.log >&2
  fusermount3 -uz "$dir/mnt" 2>/dev/null || true
  { kill -9 "${pids[@]}"; wait; } 2>/dev/null || true
  rm -rf "$dir"
  exit $status
}
trap finish EXIT

{
  echo '<configuration>'
  for pair in ozone.om.service.ids=oms ozone.om.nodes.oms=om1,om2,om3 \
    ozone.scm.service.ids=scms ozone.scm.nodes.scms=scm1,scm2,scm3 hdds.heartbeat.interval=1s \
    hdds.scm.safemode.min.datanode=3 ozone.server.default.replication=THREE \
    $(for n in 1 2 3; do echo "ozone.om.address.oms.om$n=$net.$n ozone.scm.address.scms.scm$n=$net.$n"; done); do
    echo "<property><name>${pair%%=*}</name><value>${pair#*=}</value></property>"
  done
  echo '</configuration>'
} >"$dir/ozone-site.xml"
export OZONE_CONF_DIR=$dir

# Sets `server` to the command line of a server: `describe om 2`.
describe() {
  server=("$program" "$1" --set "ozone.metadata.dirs=$dir/$1$2")
  case $1 in
    datanode) server+=(--set "hdds.datanode.dir=$dir/$1$2/data" --set "hdds.datanode.http-address=$net.$2"
      --set hdds.container.ipc.port=0 --set hdds.container.ratis.server.port=0) ;;
    *) server+=(--set "ozone.$1.node.id=$1$2" --set "ozone.$1.http-address=$net.$2") ;;
  esac
}

# Formats a server with the option, if there is one, and starts it: `start om 2 --init`.
start() {
  describe "$1" "$2"
  [[ -z ${3:-} ]] || "${server[@]}" "$3" >>"$dir/$1$2.log" 2>&1
  "${server[@]}" >>"$dir/$1$2.log" 2>&1 &
  pids[$1$2]=$!
}

# Runs a command until it succeeds, for two minutes at most.
await() {
  local end=$((SECONDS + 120))
  until "$@" 2>/dev/null; do
    ((SECONDS < end)) || { echo "timed out: $*" >&2; return 1; }
    sleep 0.1
  done
}

has_followers() { [[ $("$program" admin "$1" roles | grep -c FOLLOWER) == 2 ]]; }

start scm 1 --init
for n in 2 3; do start scm $n --bootstrap; done
for n in 1 2 3; do start om $n --init; start datanode $n; done
await has_followers scm
await has_followers om
"$program" admin safemode wait >/dev/null
mkdir "$dir/mnt"
"$program" mount "$net.1" "$dir/mnt" >>"$dir/mount.log" 2>&1 &
pids[mount]=$!
await mountpoint -q "$dir/mnt"
mkdir -p "$dir/mnt/vol/bucket"

roles=$("$program" admin om roles)
echo "$roles"
om=$(awk '/LEADER/ { print $1 }' <<<"$roles")
scm=scm$("$program" admin scm roles | awk -F: '/LEADER/ { print substr($1, length($1)) }')
cp -a "$source" "$dir/mnt/vol/bucket/copy" &
copy=$!
await test -e "$dir/mnt/vol/bucket/copy"
disown "${pids[$om]}" "${pids[$scm]}"
kill -9 "${pids[$om]}" "${pids[$scm]}"
echo "kill -9 of the leaders $om and $scm, while cp -a $source runs"
wait $copy
sync "$dir/mnt/vol/bucket"
diff -r --no-dereference "$source" "$dir/mnt/vol/bucket/copy"
echo "cp saw no error, and the $(find "$source" -type f | wc -l) files are equal"
"$program" admin om roles
