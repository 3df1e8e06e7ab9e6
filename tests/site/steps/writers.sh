# shellcheck shell=bash
# Writers that run in the background: by the mount on one client, and by S3 on the other. They never repeat a failed write.
#
# In Ann's home, `writers/NAME.log` has the time and the key of each acknowledged file. `writers/errors` stays empty.

# One stripe of RS 3-2.
readonly FILE_MIB=3

# Starts a writer for each of the buckets $2... on each client. Each rests for $1 seconds after a file.
start_writers() { on_both at_gateway 1 spawn_writers "$@"; }

spawn_writers() {
  local bucket n=0
  rm -rf writers
  mkdir writers
  touch writers/{errors,running}
  for bucket in "${@:2}"; do
    setsid -f flock --shared writers bash "$SHARED/tests/site/run.sh" keep_writing "$1" "$bucket" $((++n)) &>>writers/errors
  done
}

keep_writing() {
  local interface=mount name key n=0
  ((HOST == NEW)) || interface=s3
  name=$interface-$2-$3
  echo "$EPOCHREALTIME" >"writers/$name.log"
  while [[ -e writers/running ]]; do
    key=$2/$name-$EPOCHSECONDS-$((++n))
    content_of "$key" >"/tmp/$name"
    case $interface in
      mount) dd if="/tmp/$name" of="$BUCKETS/$key" bs=1M conv=fsync status=none ;;
      s3) signed -T "/tmp/$name" "$AWS_ENDPOINT_URL/$key" ;;
    esac
    echo "$EPOCHREALTIME $key" >>"writers/$name.log"
    sleep "$1"
  done
}

# Prints bytes that differ for each key.
content_of() { head -c ${FILE_MIB}M /dev/zero | openssl enc -aes-128-ctr -nosalt -pbkdf2 -iter 1 -k "$1"; }

# Waits until each writer has finished a file after the Unix time $1.
writers_pass() {
  PATIENCE=120 on_both eventually have_passed_or_failed "$1"
  on_both writers_have_no_error
}

have_passed_or_failed() {
  [[ -s writers/errors ]] || tail -qn1 writers/*.log | awk -v time="$1" '$1 < time { late = 1 } END { exit late || !NR }'
}

writers_have_no_error() { equal "$(<writers/errors)" ''; }

stop_writers() {
  on_both rm writers/running
  on_both flock writers true
  on_both writers_have_no_error
}

# Reads all acknowledged files by the other interface, so that no cache of the writer answers.
verify_writes() { on_both at_gateway 2 compare_written; }

written_keys() { awk '$2 { print $2 }' writers/*.log; }

compare_written() {
  local keys key
  keys=$(written_keys)
  for key in $keys; do
    if ((HOST == NEW)); then signed "$AWS_ENDPOINT_URL/$key"; else cat "$BUCKETS/$key"; fi | cmp - <(content_of "$key") ||
      fail "$key differs"
  done
}

# Prints each writer, and the most seconds between two of its files.
longest_pauses() {
  local log
  for log in writers/*.log; do
    awk -v name="$(basename "$log" .log)" 'NR > 1 && $1 - last > most { most = $1 - last } { last = $1 }
      END { printf "%s %.1f\n", name, most }' "$log"
  done
}
