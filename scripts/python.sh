#!/usr/bin/env bash
# Runs Python with the packages of tests/conformance/requirements.txt. `--install` installs them outside the tree.
set -euo pipefail

requirements=$(dirname "$0")/../tests/conformance/requirements.txt
venv=${XDG_CACHE_HOME:-$HOME/.cache}/ozone-tools/python

is_installed() { [[ -x $venv/bin/python3 ]] && cmp -s "$requirements" "$venv/requirements.txt"; }

if [[ ${1:-} == --install ]]; then
  is_installed && exit 0
  echo "installing: Python packages in $venv"
  python3 -m venv "$venv"
  "$venv/bin/pip" install --quiet --disable-pip-version-check --no-cache-dir --no-compile -r "$requirements"
  exec cp "$requirements" "$venv/requirements.txt"
fi
if ! is_installed; then
  echo 'the Python packages of the tests are missing: run scripts/setup.sh conformance' >&2
  exit 1
fi
PATH=$venv/bin:$PATH exec python3 "$@"
