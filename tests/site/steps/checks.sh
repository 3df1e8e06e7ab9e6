# shellcheck shell=bash
# The end of each run.

# No step has set a key that the manual does not ask for.
step_settings() {
  local host keys
  for host in $(servers) $NEW $OLD; do
    on "$host" awk '/<name>/ { print; found = 1 } END { exit found }' /etc/ozone/ozone-site.xml
  done
  keys=$(on 1 ozone config get --json)
  equal "$(awk '/"/ && !/^ *"ozone\.web\.public\./' <<<"$keys")" ''
}

step_fsck() { on 1 ozone admin fsck --deep --settle 240s; }

step_doctor() {
  local host
  eventually on 1 ozone doctor
  for host in $(servers); do on "$host" has_no_panic; done
}

# The supervisor restarts a server, and its clients retry. Libraries have absolute paths.
has_no_panic() { awk '/ panicked at [^\/]/ { print FILENAME, $0; found = 1 } END { exit found }' /var/lib/ozone*/log/*.log; }
