# shellcheck shell=bash
# The step `rack_loss`. Between these functions, one manager and three of the six datanodes lose their power, and return.

# SCM has noticed the silence after this time. A later write must not wait for a dead pipeline, which a client tries for 30 s.
readonly DETECTION_SECONDS=25 STALL_SECONDS=25

before_rack_loss() {
  on_both at_gateway 1 write_everywhere before
  eventually on 1 ozone doctor
}

during_rack_loss() {
  # These writes may wait, but must not fail.
  on_both write_files at-once &
  local writers=$!
  sleep $DETECTION_SECONDS
  on_both at_gateway 1 write_everywhere during
  wait "$writers"
  on_both at_gateway 2 read_everywhere before
  on_both at_gateway 2 read_everywhere during
  if has_prometheus; then eventually on $EDGE alerts_name_hosts 3 5 6; fi
}

after_rack_loss() {
  eventually on 3 ozone doctor
  on_both at_gateway 3 read_everywhere during
  on_both at_gateway 3 read_files at-once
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
