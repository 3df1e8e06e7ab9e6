# shellcheck shell=bash
# Functions for the sandbox, and for the tests that follow a guide in it.

fail() {
  echo "failed: $*" >&2
  exit 1
}

# Repeats a command until it succeeds, for at most $PATIENCE seconds.
eventually() {
  local output deadline=$((SECONDS + ${PATIENCE:-300}))
  until output=$("$@" 2>&1); do
    ((SECONDS < deadline)) || fail "$*: $output"
    sleep 1
  done
}

# Fails unless a command fails with the text $1.
refuses() {
  local reason=$1 output
  shift
  if output=$("$@" 2>&1); then fail "$* has succeeded"; fi
  [[ $output == *"$reason"* ]] || fail "$*: expected '$reason': $output"
}

equal() {
  [[ $1 == "$2" ]] || fail "expected '$2', and got '$1'"
}

# Prints the first block in the language $3 under the heading $2 of the page $1.
block() {
  awk -v heading="## $2" -v fence="\`\`\`$3" \
    '$0 == heading { found = 1 } inside && /^```/ { exit } inside; found && $0 == fence { inside = 1 } END { exit !inside }' "$1" ||
    fail "$1 has no $3 block under '$2'"
}

# Runs the first block of commands under the heading $2 of the page $1, in this shell.
follow() {
  local commands
  commands=$(block "$1" "$2" sh) || exit
  eval "$commands"
}

# Calls S3 with the key in the variables of AWS. Takes the arguments of curl.
signed() {
  curl --fail-with-body -sS --max-time 120 --aws-sigv4 aws:amz:us-east-1:s3 -H x-amz-content-sha256:UNSIGNED-PAYLOAD \
    -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" "$@"
}

# Prints the content of a test's object, which is too large to be inline.
content() {
  seq 100000
}

# Fails unless `signed` with these arguments returns `content`.
has_content() {
  [[ $(signed "$@" | cksum) == "$(content | cksum)" ]]
}
