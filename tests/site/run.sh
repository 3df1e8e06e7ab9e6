#!/usr/bin/env bash
# Runs a function of these scripts, or any command: `run.sh COMMAND...`. See docs/design/testing.md.
set -Eeuo pipefail
shopt -s inherit_errexit
umask 022
trap 'echo "$HOSTNAME: ${BASH_SOURCE[0]##*/}:$LINENO: status $?" >&2' ERR

# A copy of parts of the repository. All hosts share it, and hand out keys and certificates there.
SHARED=${BASH_SOURCE[0]%/tests/site/run.sh}
for script in "$SHARED"/{scripts/steps.sh,tests/site/hosts.sh,tests/site/steps/*.sh}; do
  # shellcheck source=/dev/null
  . "$script"
done

# Runs the step $1 with the variant $2. If that is a layout, `on_client` and `on_both` start in a new directory of such a bucket.
run_step() {
  if [[ $2 == fso || $2 == obs ]]; then
    # shellcheck disable=SC2034 # The steps use it.
    DIR=$(as ann $NEW mktemp -d "$BUCKETS/ann-$2/$1-XXXX")
  fi
  "step_$1" "$2"
  # Buffered changes belong to the cost of this step.
  on_both sync /mnt/ozone
}

"$@"
