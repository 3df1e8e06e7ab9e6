#!/usr/bin/env bash
# A sandbox for container runtimes, in which they change nothing on the host. Needs root.
#
#   sandbox.sh start DIR COMMAND...   runs COMMAND in the background, as the first process
#   sandbox.sh run DIR COMMAND...     runs a further command there
#   sandbox.sh stop DIR               kills all processes, and removes DIR/state
#
# It has its own network without a way out, processes, mounts and cgroups. DIR/state/lib is its /var/lib, and DIR/log its /var/log.
set -euo pipefail

self=$(realpath "$0")
# shellcheck source=scripts/steps.sh
source "${self%/*}/steps.sh"

(($# >= 2)) || fail "usage: $0 start|run|stop DIR [COMMAND...]"
((EUID == 0)) || fail "run this as root"
verb=$1 dir=$(realpath -m "$2")
shift 2
state=$dir/state
PATH=$PATH:/usr/sbin:/sbin

# Prints the id of the first process. The parent's command line tells it from a process that has reused the id.
first_process() {
  local parent
  parent=$(cat "$state/pid" 2>/dev/null) && grep -qzxF "$dir" "/proc/$parent/cmdline" 2>/dev/null && pgrep -P "$parent"
}

# Creates a cgroup below the caller's in each hierarchy, so that the caller's limits still apply.
create_cgroups() {
  local hierarchy members own limit
  for hierarchy in $(findmnt -rn -t cgroup,cgroup2 -o TARGET); do
    # In a container, the paths in /proc/self/cgroup need not match the mounts.
    members=$(grep -rlx --include=cgroup.procs $$ "$hierarchy" 2>/dev/null | head -n 1) || true
    [[ -n $members ]] || fail "cannot find the cgroup of this process in $hierarchy"
    own=${members%/*}/ozone-sandbox-$$
    mkdir "$own"
    echo "$own" >>"$state/cgroups"
    for limit in cpuset.cpus cpuset.mems; do
      if [[ -f $own/$limit ]]; then cat "${own%/*}/$limit" >"$own/$limit"; fi
    done
  done
}

join_cgroups() {
  local cgroup
  while read -r cgroup; do echo $$ >"$cgroup/cgroup.procs"; done <"$state/cgroups"
}

has_started() {
  cat "$dir/log/sandbox.log"
  [[ -e $state/started ]]
}

start() {
  [[ ! -e $state/pid ]] || fail "$dir is in use: stop it first"
  mkdir -p "$state/lib" "$dir/log"
  setsid --fork "$self" isolate "$dir" "$@" </dev/null >"$dir/log/sandbox.log" 2>&1
  PATIENCE=60 eventually has_started
}

isolate() {
  echo $$ >"$state/pid"
  create_cgroups
  join_cgroups
  exec unshare --net --mount --pid --uts --ipc --cgroup --fork --kill-child --mount-proc "$self" boot "$dir" "$@"
}

boot() {
  (($$ == 1)) || fail "only start runs this"
  local hierarchies type path options
  hostname node
  hierarchies=$(findmnt -rn -t cgroup,cgroup2 -o FSTYPE,TARGET,FS-OPTIONS)
  # A copy of a FUSE mount or of a namespace would outlast its removal on the host.
  findmnt -rn -o FSTYPE,TARGET | while read -r type path; do
    case $type in fuse | fuse.* | nsfs) umount --lazy --internal-only --no-canonicalize --no-mtab "$path" || true ;; esac
  done
  # The host's /sys shows the host's network devices and cgroups.
  umount --lazy --no-mtab /sys
  mount --no-mtab -t sysfs sysfs /sys
  for path in /run /dev/shm; do mount --no-mtab -t tmpfs tmpfs "$path"; done
  [[ $hierarchies == 'cgroup2 /sys/fs/cgroup '* ]] || mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
  while read -r type path options; do
    mkdir -p "$path"
    mount -t "$type" -o "$options" "$type" "$path"
  done <<<"$hierarchies"
  mount --bind "$state/lib" /var/lib
  mount --bind "$dir/log" /var/log
  mount --make-rshared /
  ip link set lo up
  touch "$state/started"
  exec env no_proxy='*' NO_PROXY='*' "$@"
}

run() {
  local first
  first=$(first_process) || fail "nothing runs in $dir: see $dir/log"
  join_cgroups
  exec nsenter --target "$first" --net --mount --pid --uts --ipc --cgroup env --chdir "$PWD" no_proxy='*' NO_PROXY='*' "$@"
}

stop() {
  local first cgroup
  # The kernel then kills the other processes, and their mounts end with them.
  if first=$(first_process); then
    kill -KILL "$first"
    eventually test ! -e "/proc/$first"
  fi
  if [[ -f $state/cgroups ]]; then
    while read -r cgroup; do
      [[ ! -d $cgroup ]] || eventually find "$cgroup" -depth -type d -delete
    done <"$state/cgroups"
  fi
  rm -rf --one-file-system "$state"
}

case $verb in
  start | isolate | boot | run | stop) "$verb" "$@" ;;
  *) fail "unknown command $verb: expected start, run or stop" ;;
esac
