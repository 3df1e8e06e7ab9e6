# shellcheck shell=bash
# S3 and the console on port 443 of HAProxy, with a certificate of the site's own CA.

readonly S3_NAME=s3.example.com CONSOLE_NAME=console.example.com

# Runs a command with Ann's key. It trusts only the site's CA.
at_public_name() { with_s3 https://$S3_NAME "$SHARED/site-ca.crt" "$@"; }

# Follows the manual, unless an earlier step has done so.
publish() {
  local host
  [[ ! -e $SHARED/published ]] || return 0
  on $EDGE issue_certificate
  on 1 follow "$MANUAL/security.md" 'Behind HAProxy'
  for host in "${MANAGERS[@]}"; do
    on "$host" in_directory /run/site follow "$MANUAL/security.md" 'With your own certificate'
  done
  on $EDGE start_haproxy
  eventually on $EDGE at_public_name all_backends_answer
  touch "$SHARED/published"
}

issue_certificate() {
  local request=(openssl req -x509 -nodes -days 90 -newkey rsa:2048)
  cd "$SHARED"
  "${request[@]}" -subj '/CN=Example CA' -addext keyUsage=keyCertSign -keyout site-ca.key -out site-ca.crt 2>/dev/null
  "${request[@]}" -subj /CN=$S3_NAME -CA site-ca.crt -CAkey site-ca.key -addext basicConstraints=CA:false \
    -addext subjectAltName=DNS:$S3_NAME,DNS:$CONSOLE_NAME -keyout privkey.pem -out fullchain.pem 2>/dev/null
}

start_haproxy() {
  block "$MANUAL/security.md" 'Behind HAProxy' haproxy | sed "s/10\.0\.0\./$NET./" >haproxy.cfg
  printf '%s\n' 'listen statistics' 'mode http' 'bind 127.0.0.1:8404' 'stats uri /' >statistics.cfg
  haproxy -D -n 200 -f haproxy.cfg -f statistics.cfg
}

all_backends_answer() {
  for _ in "${MANAGERS[@]}"; do
    signed https://$S3_NAME/
    curl -fsS https://$CONSOLE_NAME/health
  done
}

# Prints the number of connections to each server of the backend $1.
connections() { on $EDGE curl -fsS '127.0.0.1:8404/;csv' | awk -F, -v name="$1" '$1 == name && $2 != "BACKEND" { print $2, $8 }'; }

# Runs a command, which must reach all three servers of the backend $1.
through_all() {
  local before
  before=$(connections "$1")
  "${@:2}"
  equal "$(connections "$1" | grep -cvxF "$before") servers" '3 servers'
}

step_public_name() {
  publish
  through_all s3 as ann $NEW at_public_name restic_save "public-$$"
  as ann $OLD restic_restore "public-$$"
  through_all s3 as ann $OLD at_public_name s3_client s5cmd
  # The hosts' own addresses keep the certificates of the cluster.
  step_go_client
}

# pgBackRest 2.45 finds no address in a certificate, so it needs a name.
step_pgbackrest() {
  publish
  through_all s3 as ann $NEW at_public_name s3_client pgbackrest
}

step_console() {
  publish
  through_all console as ann $NEW at_public_name console_session
}

# Calls the path $1 on a new connection, and so at the next Recon.
console() { curl --fail-with-body -sS --cookie cookies "https://$CONSOLE_NAME/api/v1/$1" "${@:2}"; }

console_session() {
  local n token
  jq -n --arg accessKey "$(key_of_ann 'console key')" --arg secret "$(key_of_ann 'console secret')" '$ARGS.named' >sign-in
  token=$(console session --cookie-jar cookies -H 'X-CSRF-Token: new' --json @sign-in | jq -er .token)
  content >upload
  for n in {1..3}; do
    console "file?path=/s3v/ann/console$n-$$" -H "X-CSRF-Token: $token" -T upload
    console "file?path=/s3v/ann/console$n-$$" | cmp - upload
  done
  console session -X DELETE -H "X-CSRF-Token: $token"
  for n in {1..3}; do
    refuses 401 console "file?path=/s3v/ann/late$n-$$" -H "X-CSRF-Token: $token" -T sign-in
  done
}
