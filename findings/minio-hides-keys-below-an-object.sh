#!/usr/bin/env bash
# MinIO accepts and serves the key `a/b` beside the key `a`, but leaves it out of the bucket's listing. In a bucket with versions,
# it stays hidden after `a` is deleted. So a program that copies what it lists loses such keys, and reports success.
#
# Seen with MinIO RELEASE.2025-01-20T14-49-07Z on one drive. Needs micromamba, and curl 7.75 or newer.
# Expected of S3: each listing has every key that GET returns.
set -euo pipefail

dir=$(mktemp -d)
trap 'kill "${server:-}" 2>/dev/null && wait; rm -rf "$dir"' EXIT
micromamba create --quiet --yes --prefix "$dir/env" -c conda-forge minio-server=2025.01.20.14.49.07
address=127.0.0.1:$(python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])')
MINIO_ROOT_USER=finding MINIO_ROOT_PASSWORD=no-secret MINIO_BROWSER=off MINIO_UPDATE=off \
  "$dir/env/bin/minio" server --quiet --certs-dir "$dir/certs" --address "$address" "$dir/data" >"$dir/log" 2>&1 &
server=$!

s3() {
  curl -fsS --aws-sigv4 aws:amz:us-east-1:s3 -u finding:no-secret -H x-amz-content-sha256:UNSIGNED-PAYLOAD \
    -X "$1" "http://$address/bucket$2" "${@:3}"
}

expect() {
  local seen
  seen="listed: $(s3 GET '?list-type=2' | grep -oP '(?<=<Key>)[^<]+' | xargs); a/b has: $(s3 GET /a/b)"
  echo "$1 -> $seen"
  [[ $seen == "$2" ]] || { echo "the behaviour has changed: expected '$2'" >&2; exit 1; }
}

s3 PUT '' --retry 60 --retry-delay 1 --retry-all-errors 2>/dev/null
s3 PUT '?versioning=' --data-binary '<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>'
s3 PUT /a/b --data-binary text
s3 PUT /c --data-binary text
expect 'without a' 'listed: a/b c; a/b has: text'
s3 PUT /a --data-binary text
expect 'with a' 'listed: a c; a/b has: text'
s3 DELETE /a
expect 'after the deletion of a' 'listed: c; a/b has: text'
