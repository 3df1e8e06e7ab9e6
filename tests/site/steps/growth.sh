# shellcheck shell=bash
# The step `larger_host`. The spare host joins the first zone, and takes its share of the data while clients work.

# Each disk reads and writes at most so much each second, so that the disks limit the clients, and the processors do not.
readonly DISK_MIB=4
readonly OLD_DATA=$BUCKETS/ann-fso/old OLD_FILES=24 OLD_FILE_MIB=24 MEASURED_SECONDS=20
readonly FIRST_ZONE=(1 4 "$SPARE")
# The goal for the share of their rate that clients keep, and the least share of its due bytes that the host gets.
readonly KEPT_RATE=0.7 FILL=0.7

step_larger_host() {
  local before during
  on_client $NEW write_old_files
  eventually on 1 balancer_is '.running | not'

  trap lift_limits EXIT
  limit_disks "${SERVERS[@]}"
  before=$(client_rates)

  on $SPARE join_first_zone "$(on 1 ozone host token datanode)"
  touch "$SHARED/spare-joined"
  limit_disks $SPARE
  PATIENCE=90 eventually on 1 balancer_is '.running and .automatic'
  PATIENCE=60 eventually stores_more_than $(($(stored_mib $SPARE) + 4))
  during=$(client_rates)
  on 1 balancer_is .running || fail 'the moves have ended before the measurement'

  lift_limits
  PATIENCE=120 eventually on 1 balancer_is '(.running | not) and .failedContainers == 0'
  figure "the balancer has moved $(on 1 balancer_is '.movedBytes / 1048576 | floor') MiB"
  PATIENCE=30 eventually has_its_share
  has_its_share >>"$SHARED/figures"
  report_rates reads "${before% *}" "${during% *}"
  report_rates writes "${before#* }" "${during#* }"
  verify_writes
  on $OLD drop_cached_data
  on_client $OLD in_directory "$OLD_DATA" sha1sum --quiet --check sums
}

write_old_files() {
  local n
  mkdir "$OLD_DATA"
  cd "$OLD_DATA"
  for n in $(seq $OLD_FILES); do
    head -c ${OLD_FILE_MIB}M /dev/urandom | tee "file$n" | sha1sum | sed "s/-/file$n/"
  done >sums
  sync file*
}

# Runs the manual's command, with the address and the token in the text $1.
join_first_zone() {
  local command token address
  command=$(block "$MANUAL/installation.md" 'Each further server' sh)
  read -r token address < <(awk '$4 $5 == "ozonejoin" { print $2, $6; exit }' <<<"$1")
  command=${command/ADDRESS/$address}
  eval "${command/TOKEN/$token} --disk /srv/disk3 --disk /srv/disk4 --rack /zone1/rack1"
}

balancer_is() { ozone admin containerbalancer status --json | jq -e "$1"; }

stored_mib() { disks_of "$1" | { on "$1" xargs du -smc 2>/dev/null || true; } | awk 'END { print $1 }'; }

stores_more_than() { (($(stored_mib $SPARE) > $1)); }

# Each zone holds a copy of all data. Within a zone, the due bytes are in proportion to size.
has_its_share() {
  local host
  for host in "${FIRST_ZONE[@]}"; do echo "$(stored_mib "$host") $((DISK_GIB[host] * $(disks_of "$host" | wc -l)))"; done |
    awk -v least=$FILL '{ stored += $1; size += $2; own = $1; own_size = $2 }
      END { due = stored * own_size / size; printf "  the new host has %d MiB, %.2f of its share\n", own, own / due
        exit own < least * due }'
}

report_rates() {
  awk -v kind="$1" -v before="$2" -v during="$3" -v goal=$KEPT_RATE 'BEGIN {
    printf "  %s: %.1f MiB/s before, %.1f MiB/s during the moves, a ratio of %.2f (goal: %s)\n", kind, before, during, during / before, goal
    exit during == 0 }' >>"$SHARED/figures" || fail "the $1 of clients have stood still during the moves"
}

# Prints the MiB that clients read and write each second, at the same time.
client_rates() {
  local host began read written
  for host in $(servers) $OLD; do on "$host" drop_cached_data; done
  start_writers 0 ann-{fso,obs}{,}
  began=$EPOCHSECONDS
  read=$(on_client $OLD read_old_files)
  stop_writers
  written=$(on_both count_written $began $((began + MEASURED_SECONDS)) | awk '{ sum += $1 } END { print sum }')
  echo "$read $(awk "BEGIN { print $written * $FILE_MIB / $MEASURED_SECONDS }")"
}

drop_cached_data() {
  if ((HOST == OLD)); then set -- "$OLD_DATA"; else set -- /srv/disk?; fi
  # Containers vanish from the disks as they move.
  find "$@" -type f -size +1M -exec dd if={} iflag=nocache count=0 status=none \; 2>/dev/null || ((HOST != OLD))
}

# Reads with four streams for the measured time, and prints the MiB of each second.
read_old_files() {
  local began=$EPOCHREALTIME bytes
  bytes=$({ printf '%s\n' "$OLD_DATA"/file* | timeout $MEASURED_SECONDS xargs -P4 -n1 cat || (($? == 124)); } | wc -c)
  awk "BEGIN { print $bytes / 2^20 / ($EPOCHREALTIME - $began) }"
}

count_written() { awk -v from="$1" -v to="$2" '$2 && $1 >= from && $1 < to { n++ } END { print n + 0 }' writers/*.log; }

# Prints the root of the cgroups that limit disks, of version 1 or 2.
io_cgroups() { findmnt -nfo TARGET -t cgroup -O blkio || findmnt -nfo TARGET -t cgroup2; }

limits_cgroup() { echo "$(io_cgroups)/ozone-site-${SHARED##*/}"; }

# Limits the data disks of the given hosts, for all their processes.
limit_disks() {
  local cgroup host
  cgroup=$(limits_cgroup)
  mkdir -p "$cgroup"
  [[ -e $cgroup/blkio.throttle.read_bps_device ]] || echo +io >"$cgroup/../cgroup.subtree_control"
  for host in "$@"; do on "$host" enter_limits "$cgroup"; done
}

enter_limits() {
  local disk device pid bytes=$((DISK_MIB << 20))
  for disk in /srv/disk?; do
    device=$(mountpoint -d "$disk")
    if [[ -e $1/io.max ]]; then
      echo "$device rbps=$bytes wbps=$bytes" >"$1/io.max"
    else
      echo "$device $bytes" | tee "$1"/blkio.throttle.{read,write}_bps_device >/dev/null
    fi
  done
  for pid in $(pgrep -x ozone); do echo "$pid" >"$1/cgroup.procs"; done
}

lift_limits() {
  local cgroup pid
  cgroup=$(limits_cgroup)
  [[ -d $cgroup ]] || return 0
  for pid in $(<"$cgroup/cgroup.procs"); do echo "$pid" >"$cgroup/../cgroup.procs" || true; done
  rmdir "$cgroup"
}
