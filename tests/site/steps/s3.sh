# shellcheck shell=bash
# Clients of S3. They verify the server's certificate.

# Runs a command with Ann's key, for the endpoint $1 and the roots in the file $2.
with_s3() {
  AWS_ACCESS_KEY_ID=$(key_of_ann 'S3 key') AWS_SECRET_ACCESS_KEY=$(key_of_ann 'S3 secret')
  export AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_ENDPOINT_URL=$1 SSL_CERT_FILE=$2 CURL_CA_BUNDLE=$2
  "${@:3}"
}

# The same for the gateway of the manager $1.
at_gateway() { with_s3 "https://$NET.$1:9878" /etc/ozone/ca.crt "${@:2}"; }

# Go reads certificates more strictly than OpenSSL. Each manager has an issuer of its own.
step_go_client() {
  local host
  # The hosts do not have all directories of the caller's PATH.
  install "$(command -v rclone)" "$SHARED/rclone"
  for host in "${MANAGERS[@]}"; do
    as ann $NEW at_gateway "$host" rclone_upload "from$host"
    as ann $NEW at_gateway "$host" run_rclone copyurl --stdout "https://$NET.$host:9888/health"
    content | as ann $OLD cmp - "$BUCKETS/ann/from$host"
  done
}

run_rclone() {
  "$SHARED/rclone" --config '' --retries 1 --low-level-retries 3 --s3-provider Other --s3-env-auth --s3-endpoint "$AWS_ENDPOINT_URL" "$@"
}

rclone_upload() {
  content >upload
  run_rclone copyto --s3-no-check-bucket upload ":s3:ann/$1"
}

# One client saves files by S3. The other restores them from the same repository in its mount.
step_restic() {
  as ann $NEW at_gateway 2 restic_save "restic-$$"
  as ann $OLD restic_restore "restic-$$"
}

restic_save() {
  export RESTIC_PASSWORD=secret RESTIC_REPOSITORY=s3:$AWS_ENDPOINT_URL/$1
  restic init
  cd "$(mktemp -d)"
  head -c 8M /dev/urandom >forgotten
  make_tree tree 50
  restic backup .
  rm forgotten
  restic backup .
  restic forget --keep-last 1 --prune
  restic check --read-data
}

restic_restore() {
  cd "$(mktemp -d)"
  RESTIC_PASSWORD=secret restic --repo "$BUCKETS/$1" restore latest --target restored
  make_tree expected/tree 50
  diff -r expected restored
}

step_s3() { as ann $NEW at_gateway 1 s3_client "$1"; }

# Runs a scenario of `make s3-clients`.
s3_client() {
  install -m 600 "$SHARED/ann.pem" ~/ann.pem
  PATH=$(</run/tools-path)/s3-clients/bin:$PATH python3 -B "$SHARED/tests/conformance/s3-clients/installed.py" "$1" ~/ann.pem /mnt/ozone
}
