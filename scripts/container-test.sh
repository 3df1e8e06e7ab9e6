#!/usr/bin/env bash
# Follows docs/operations/containers.md with podman, in a sandbox: `scripts/container-test.sh BINARY [STEP...]`.
# Needs root, and the tools of `scripts/setup.sh containers`.
#
# The steps are: up single compose down. After a failure, the sandbox stays until the next `up` or `down`, and
# `scripts/container-test.sh BINARY shell` enters it.
set -euo pipefail

binary=$(realpath "${1:?usage: $0 BINARY [STEP...]}")
shift
cd "$(dirname "$0")/.."
source scripts/steps.sh
tools=${XDG_CACHE_HOME:-$HOME/.cache}/ozone-tools
dir=$tools/container-sandbox
readonly GUIDE=docs/operations/containers.md
export PATH=$tools/compose/bin:$PATH:/usr/sbin CONTAINERS_CONF=$dir/state/containers.conf STORAGE_DRIVER=overlay \
  DOCKER_HOST=unix:///run/podman.sock

inside() {
  scripts/sandbox.sh run "$dir" "$@"
}

up() {
  local archive files
  # The build runs outside the sandbox, whose configuration does not exist yet.
  archive=$(env -u CONTAINERS_CONF scripts/image.sh "$binary")
  files=$(ulimit -Hn)
  down
  scripts/sandbox.sh start "$dir" bash -c 'sleep infinity & wait'
  # The sandbox has no systemd, and cannot raise limits.
  cat >"$CONTAINERS_CONF" <<END
[containers]
default_ulimits = ["nofile=$files:$files", "nproc=4096:4096"]
log_driver = "k8s-file"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "runc"
[network]
network_backend = "netavark"
network_config_dir = "/run/networks"
END
  inside podman load --quiet --input "$archive"
  inside podman tag localhost/ozone:test localhost/ozone:latest
}

down() {
  scripts/sandbox.sh stop "$dir"
}

# Trusts the root certificate of the container $1, whose ports are published under the name $2.
connect() {
  podman exec "$1" cat /var/lib/ozone/conf/ca.crt >/run/ca.crt
  export CURL_CA_BUNDLE=/run/ca.crt
  S3=https://$2:9878 CONSOLE=https://$2:9888
}

# Stores an object with the key in the variables of AWS, which the console must accept too. Nothing works without it.
check_ports() {
  signed -X PUT "$S3/work"
  content >/run/content
  eventually signed -T /run/content "$S3/work/file"
  has_content "$S3/work/file" || fail "S3 returns other data"
  refuses 403 curl -fsS "$S3/work/file"
  AWS_SECRET_ACCESS_KEY=another-secret refuses SignatureDoesNotMatch signed "$S3/work/file"
  refuses 401 curl -fsS "$CONSOLE/api/v1/volumes"
  eventually curl -fsS -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" -o /run/session "$CONSOLE/api/v1/session"
  grep -qF "\"$AWS_ACCESS_KEY_ID\"" /run/session
}

single() {
  refuses OZONE_SECRET_KEY podman run --rm ozone
  refuses OZONE_SECRET_KEY podman run --rm -e OZONE_ACCESS_KEY=admin ozone
  follow $GUIDE 'One container'
  eventually podman exec ozone ozone-ready
  connect ozone 127.0.0.1
  check_ports
  equal "$(podman exec ozone id -u)" 10001
  podman exec ozone test -s /etc/ssl/certs/ca-certificates.crt
  [[ $(podman logs ozone 2>/dev/null) == *$'\nom: '* ]] || fail "standard output lacks the log of the OM"
  podman stop ozone
  equal "$(podman inspect --format '{{.State.ExitCode}}' ozone)" 0

  # A new container has another address and another key.
  podman rm ozone
  local earlier=$AWS_SECRET_ACCESS_KEY
  follow $GUIDE 'One container'
  eventually podman exec ozone ozone-ready
  eventually has_content "$S3/work/file"
  AWS_SECRET_ACCESS_KEY=$earlier refuses SignatureDoesNotMatch signed "$S3/work/file"
  podman rm --force --volumes ozone
}

compose() {
  local node
  podman system service --time 0 "$DOCKER_HOST" >/var/log/podman.log 2>&1 &
  eventually podman --url "$DOCKER_HOST" version
  # The guide writes `.env`.
  mkdir /run/project
  cp compose.yaml $GUIDE /run/project
  cd /run/project
  export OZONE_IMAGE=localhost/ozone:test
  refuses OZONE_ docker-compose config
  # Without systemd, podman runs no health checks by itself.
  docker() {
    local word words=()
    for word in "${@:2}"; do
      case $word in --build) words+=(--no-build) ;; --wait) words+=(--detach) ;; *) words+=("$word") ;; esac
    done
    docker-compose "${words[@]}"
    [[ $* == *--wait* ]] || return 0
    for node in node1 node2 node3; do eventually podman healthcheck run ozone-$node-1; done
  }
  follow containers.md 'Three managers with Compose'
  source .env
  AWS_ACCESS_KEY_ID=$OZONE_ACCESS_KEY AWS_SECRET_ACCESS_KEY=$OZONE_SECRET_KEY
  connect ozone-node1-1 localhost
  check_ports
  mount_has_content() {
    [[ $(podman exec ozone-mount-1 cat /mnt/ozone/s3v/work/file | cksum) == "$(content | cksum)" ]]
  }
  docker compose --profile mount up --build --wait
  eventually mount_has_content
  docker-compose --profile mount down
  docker compose --profile mount up --build --wait
  eventually has_content "$S3/work/file"
  eventually mount_has_content

  # Lost volumes lead to no new cluster.
  awaits_consent() {
    [[ $(podman logs ozone-node1-1 2>&1) == *'it may have lost one'* ]]
  }
  docker-compose --profile mount down --volumes --timeout 0
  docker compose up --build --detach
  eventually awaits_consent
  kill $!
}

# Prints the end of each container's log after a failure.
show_logs() {
  local container
  for container in $(podman ps --all --format '{{.Names}}'); do
    echo "--- $container"
    podman logs --tail 30 "$container"
  done >&2
}

if [[ ${1:-} == --inside ]]; then
  trap '(($? == 0)) || show_logs' EXIT
  "$2"
  exit
fi
(($#)) || set -- up single compose down
for step in "$@"; do
  echo "container-test: $step ($SECONDS s)"
  case $step in
    up | down) "$step" ;;
    single | compose) inside scripts/container-test.sh "$binary" --inside "$step" ;;
    shell) inside bash ;;
    *) fail "unknown step $step" ;;
  esac
done
echo "container-test: passed in $SECONDS s"
