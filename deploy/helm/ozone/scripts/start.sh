#!/bin/bash
# Runs `ozone host run` with these arguments, and with the settings that depend on the pod's volume.
# It uses --set, because --rack and --disk cannot change after the first start.
# This needs bash: dash drops variables with names like OZONE-SITE.XML_ozone.machine.
set -eu

settings=()
if [[ -s ${ZONE_FILE:-} ]]; then
  settings+=("--set=ozone.rack=/$(<"$ZONE_FILE")/default")
fi

is_drained() {
  [[ -e $1/hdds/draining ]] && ! compgen -G "$1/hdds/*/current/*/*" >/dev/null
}

if [[ -n ${DISKS:-} ]]; then
  # A pod that has run without disks has data beside its metadata.
  if [[ -e $FIRST_DISK/hdds/VERSION ]] && ! is_drained "$FIRST_DISK"; then
    DISKS=$FIRST_DISK,$DISKS
  fi
  settings+=("--set=hdds.datanode.dir=$DISKS")
fi
exec ozone host run "${settings[@]}" "$@"
