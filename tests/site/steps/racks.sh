# shellcheck shell=bash
# The step `zone_loss`. Between these functions, the third zone loses its power, and returns. It has both leaders and two datanodes.

# SCM has noticed the silence after this time. A later write must not wait for a dead pipeline, which a client tries for 30 s.
readonly DETECTION_SECONDS=25 STALL_SECONDS=25
# The longest time between two writes of a writer.
readonly PAUSE_SECONDS=30

before_zone_loss() {
  on_both at_gateway 1 write_everywhere before
  on 1 lead_from 3
  eventually on 1 ozone doctor
  on 1 ozone status --json | jq -e '.health.survives.zones == { count: 3, data: 1, quorums: 1 }'
  start_writers 1 ann-fso stripes
  writers_pass $((EPOCHSECONDS + 3))
  eventually has_striped $NEW
  eventually has_striped $OLD
}

during_zone_loss() {
  # These writes may wait, but must not fail.
  on_both write_files at-once &
  local writers=$!
  writers_pass $((EPOCHSECONDS + DETECTION_SECONDS))
  on_both at_gateway 1 write_everywhere during
  wait "$writers"
  verify_writes
  on_both at_gateway 2 read_everywhere before
  on_both at_gateway 2 read_everywhere during
  if has_prometheus; then eventually on $EDGE alerts_name_hosts 3 6; fi
}

after_zone_loss() {
  local pauses writer seconds
  writers_pass $((EPOCHSECONDS + 5))
  stop_writers
  pauses=$(on_both longest_pauses | sort)
  while read -r writer seconds; do
    figure "the longest pause of the writer $writer: $seconds s"
  done <<<"$pauses"
  awk "\$2 >= $PAUSE_SECONDS { exit 1 }" <<<"$pauses" || fail "a writer has paused for $PAUSE_SECONDS s or more"
  eventually on 3 ozone doctor
  verify_writes
  on_both at_gateway 3 read_everywhere during
  on_both at_gateway 3 read_files at-once
}

# Makes the OM and the SCM of the host $1 the leaders.
lead_from() {
  ozone admin om transfer -n "om-${NET//./-}-$1"
  ozone admin scm transfer -n "$(ozone admin scm roles --json | jq -r ".\"$NET.$1\".ID")"
}

# Fails unless the latest file of the client $1 in the bucket `stripes` is striped. Staged copies would prove nothing about RS 3-2.
# A busy host may stage any single file, because its writer or a datanode is slow.
has_striped() {
  local key container
  key=$(on_client "$1" written_keys | grep '^stripes' | tail -n 1)
  container=$(on 1 ozone sh key info "s3v/$key" | jq '.ozoneKeyLocations[0].containerID')
  on 1 ozone admin container list --all --type EC | jq -e "any(.containerID == $container)" || fail "$key is not striped"
}

write_files() {
  local layout
  for layout in fso obs; do content | dd of="$BUCKETS/ann-$layout/$1-$HOST" conv=fsync status=none; done
}

read_files() {
  local layout
  for layout in fso obs; do has_content "$AWS_ENDPOINT_URL/ann-$layout/$1-$OTHER"; done
}

# Writes by the mount, S3 and the shell. Each run of the shell is a new client, which has not learned to avoid any pipeline.
write_everywhere() {
  local n
  content >upload
  install -m 600 "$SHARED/ann.pem" ann.pem
  for n in {1..8}; do
    without_stall ozone --set ozone.security.client.certificate.file=ann.pem sh key put "s3v/ann/$1-$HOST-shell$n" upload
    without_stall signed -T upload "$AWS_ENDPOINT_URL/ann/$1-$HOST-put$n"
    without_stall write_files "$1$n"
  done
}

read_everywhere() {
  local n
  for n in {1..8}; do
    cmp upload "$BUCKETS/ann/$1-$OTHER-shell$n"
    cmp upload "$BUCKETS/ann/$1-$OTHER-put$n"
    read_files "$1$n"
  done
}

without_stall() {
  local began=$SECONDS
  "$@"
  ((SECONDS - began < STALL_SECONDS)) || fail "a write has stalled for $((SECONDS - began)) s: $*"
}
