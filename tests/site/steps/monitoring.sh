# shellcheck shell=bash
# Prometheus, a user's profile, and the report for support.

has_prometheus() { [[ -e $SHARED/prometheus-started ]]; }

step_prometheus() {
  if ! has_prometheus; then
    on 1 follow "$MANUAL/monitoring.md" Prometheus >"$SHARED/prometheus.keys"
    on $EDGE start_prometheus
  fi
  on 1 ozone sh bucket setquota --space-quota 10GB s3v/bob
  on 1 ozone admin backup create
  on_both write_files measured
  on_both at_gateway 1 read_files measured
  eventually on $EDGE metrics_name_objects
}

start_prometheus() {
  local awsAccessKey awsSecret
  # shellcheck source=/dev/null
  . "$SHARED/prometheus.keys"
  # Prometheus would only log a refusal, and keep trying.
  curl -fsS --cacert "$SHARED/ca.crt" -u "$awsAccessKey:$awsSecret" https://$NET.1:9888/prom/targets | jq -e 'length > 0' ||
    fail 'Recon offers no discovery'
  cp "$SHARED/ca.crt" /usr/share/ozone/prometheus-alerts.yml .
  block "$MANUAL/monitoring.md" Prometheus yaml |
    sed "s|MANAGER|$NET.|g; s|ACCESS_KEY|$awsAccessKey|; s|SECRET|$awsSecret|" >prometheus.yml
  promtool check config prometheus.yml
  setsid -f prometheus --config.file=prometheus.yml --storage.tsdb.path=samples &>prometheus.log
  touch "$SHARED/prometheus-started"
}

prometheus_api() { curl --fail-with-body -sS "127.0.0.1:9090/api/v1/$1" "${@:2}"; }

# Fails unless the query $2 returns $1 series.
has_series() {
  local found
  found=$(prometheus_api query --data-urlencode "query=$2" | jq -c '[.data.result[].metric]')
  [[ $(jq length <<<"$found") == "$1" ]] || fail "expected $1 series of $2, and got $found"
}

metrics_name_objects() {
  local service
  equal "$(prometheus_api targets | jq -r '.data.activeTargets[] | select(.health != "up") | "\(.scrapeUrl) \(.lastError)"')" ''
  has_series 3 'up{job="ozone-recon"}'
  for service in om:3 scm:3 s3g:3 datanode:6; do
    has_series "${service#*:}" "count by (host) (up{service=\"${service%:*}\"}) == 1"
  done
  has_series 12 'count by (host, disk) (recon_disk_bytes)'
  has_series 2 'count by (host) (recon_mount_written_bytes_total > 0)'
  has_series 2 'count by (bucket) (recon_bucket_used_bytes{bucket=~".*s3v/ann-.*"} > 0)'
  has_series 3 'recon_bucket_quota_bytes{bucket=~".*s3v/bob"} == 10 * 2^30'
  has_series 2 'count by (service) (recon_backup_age_seconds)'
  has_series 5 'count by (state) (recon_repair_backlog)'
  has_series 1 'histogram_quantile(0.99, sum by (le) (s3_request_seconds_bucket{op="GetObject"})) > 0'
  equal "$(prometheus_api rules | jq -c '[.data.groups[].rules[].health] | unique')" '["ok"]'
  has_series 0 'ALERTS{severity!="info"}'
}

# Each of these hosts has one alert, although two Recons report it.
alerts_name_hosts() {
  local host
  has_series $# 'ALERTS{rule="host_down"}'
  for host in "$@"; do has_series 1 "ALERTS{rule=\"host_down\", object=\"$NET.$host\"}"; done
}

step_profile() {
  on_client $OLD dd if=/dev/urandom of=input bs=1M count=4 conv=fsync
  on_client $NEW profile_copy
}

profile_copy() {
  local notice
  ozone profile /mnt/ozone -d 1s
  # shellcheck disable=SC2069 # The pipe gets the messages, and the file the result.
  coproc { exec ozone profile /mnt/ozone --json -d 5m 2>&1 >~/profile.json; }
  local recorder=$COPROC_PID
  read -r notice <&"${COPROC[0]}"
  equal "${notice%% *}" Recording
  dd if=input of=output bs=64k conv=fsync
  kill "$recorder"
  wait "$recorder"
  cat ~/profile.json
  jq -e '.processes | any((.name | startswith("dd[")) and .writtenBytes == 4194304 and .cacheHits > 0 and .omNanos > 0
    and .datanodeNanos > 0)' ~/profile.json
  jq -e '.files | any(.name | endswith("/output"))' ~/profile.json
}

step_bundle() {
  on 1 check_bundle "$NET.6" om_requests_total '===== log /var/lib/ozone/log/om.log'
  on $NEW check_bundle /mnt/ozone
}

# The report of this host has the given texts, and no secret of a user or line of a private key.
check_bundle() {
  local text
  cd "$(mktemp -d)"
  at_gateway 1 follow "$MANUAL/troubleshooting.md" 'A report for support'
  for text in "$@"; do grep -qF "$text" report.txt || fail "the report lacks '$text'"; done
  find /etc/ozone /var/lib/ozone* -name '*.pem' -exec sed -n '/BEGIN.*PRIVATE KEY/,/END/ { /^[^-]\{32\}/p }' {} + >secrets
  [[ -s secrets ]]
  key_of_ann 'S3 secret' >>secrets
  key_of_ann 'console secret' >>secrets
  equal "$(grep -Ff secrets report.txt)" ''
}
