#!/usr/bin/env bash
# Runs real S3 clients against three datanodes: `scripts/s3-clients.sh BINARY [CLIENT...]`.
# `--install` installs the clients outside the tree.
set -euo pipefail

suite=$(dirname "$0")/../tests/conformance/s3-clients
prefix=${XDG_CACHE_HOME:-$HOME/.cache}/ozone-tools/s3-clients

is_installed() { cmp -s "$suite/environment.yml" "$prefix/environment.yml"; }

if [[ ${1:-} == --install ]]; then
  is_installed && exit 0
  if ! command -v micromamba >/dev/null; then
    echo 'the S3 clients come from conda-forge: install micromamba, then try again' >&2
    exit 1
  fi
  echo "installing: S3 clients in $prefix"
  rm -rf "$prefix"
  micromamba create --quiet --yes --prefix "$prefix" --file "$suite/environment.yml"
  exec cp "$suite/environment.yml" "$prefix/environment.yml"
fi
if ! is_installed; then
  echo 'the S3 clients are missing: run scripts/setup.sh s3-clients' >&2
  exit 1
fi
PATH=$prefix/bin:$PATH exec python3 -B "$suite/run.py" "$@"
