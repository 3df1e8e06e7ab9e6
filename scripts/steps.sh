# shellcheck shell=bash
# Functions for the tests that follow a guide in a sandbox. The caller's directory is the top of the repository.

fail() {
  echo "failed: $*" >&2
  exit 1
}

# Repeats a command until it succeeds.
eventually() {
  local output deadline=$((SECONDS + 300))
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

# Runs the first block of commands under the heading $2 of the page $1, in this shell.
follow() {
  local commands
  commands=$(awk -v heading="## $2" '$0 == heading { found = 1 } inside && /^```/ { exit } inside; found && /^```sh/ { inside = 1 }' "$1")
  [[ -n $commands ]] || fail "$1 has no commands under '$2'"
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
