#!/bin/sh
# Runs one machine's servers in a secure cluster, until the script is stopped or a server exits.
#
#   OZONE_ROLES      services to run, any of: scm datanode om s3g httpfs mount
#   OZONE_SCM_HOST   host name or address of the machine with the role scm
#   OZONE_OM_HOST    host name or address of the machine with the role om
#   OZONE_HOST       host name or address of this machine, where its servers listen (its host name)
#   OZONE_DATA       data directory (/var/lib/ozone)
#   OZONE_SHARED     directory of certificates, the same on all machines (/var/lib/ozone-shared)
#   OZONE_CONF_DIR   directory for the generated ozone-site.xml (/etc/ozone)
#   OZONE_MOUNT      mount point for the role mount (/mnt/ozone)
#   OZONE_DATANODES  datanodes that SCM waits for after its start (3)
set -eu

: "${OZONE_ROLES:?}" "${OZONE_SCM_HOST:?}" "${OZONE_OM_HOST:?}"
host=${OZONE_HOST:-$(uname -n)}
data=${OZONE_DATA:-/var/lib/ozone}
shared=${OZONE_SHARED:-/var/lib/ozone-shared}
mountpoint=${OZONE_MOUNT:-/mnt/ozone}
export OZONE_CONF_DIR="${OZONE_CONF_DIR:-/etc/ozone}"

property() {
  echo "  <property><name>$1</name><value>$2</value></property>"
}

# Servers listen on addresses other than loopback only with security on.
site() {
  echo '<configuration>'
  property ozone.security.enabled true
  property ozone.security.join.certificate.file "$shared/join.pem"
  property ozone.security.client.certificate.file "$shared/client.pem"
  property ozone.metadata.dirs "$data/metadata"
  property hdds.datanode.dir "$data/hdds"
  for key in client block.client datanode security.service; do
    property "ozone.scm.$key.address" "$OZONE_SCM_HOST"
  done
  property ozone.scm.http-address "$OZONE_SCM_HOST"
  property ozone.om.address "$OZONE_OM_HOST"
  property ozone.om.http-address "$OZONE_OM_HOST"
  property hdds.datanode.client.address "$host"
  property hdds.datanode.hostname "$host"
  property hdds.datanode.http-address "$host"
  property ozone.s3g.http-address "$host"
  property ozone.httpfs.http-address "$host"
  property ozone.server.default.replication THREE
  property hdds.scm.safemode.min.datanode "${OZONE_DATANODES:-3}"
  echo '</configuration>'
}

has() {
  case " $OZONE_ROLES " in
    *" $1 "*) ;;
    *) return 1 ;;
  esac
}

# Process ids, the newest first.
running=

start() {
  ozone "$@" &
  running="$! $running"
}

# Stops the processes in reverse start order, so that a mount can commit its data while the servers still run.
stop_all() {
  trap '' INT TERM
  for pid in $running; do
    kill "$pid" 2>/dev/null || true
    wait "$pid" || true
  done
}
trap stop_all EXIT
trap 'exit 0' INT TERM

# Sleeps for a second without delaying signal handlers.
pause() {
  sleep 1 &
  wait $!
}

mkdir -p "$data" "$shared" "$OZONE_CONF_DIR"
site >"$OZONE_CONF_DIR/ozone-site.xml"

if has scm; then
  ozone scm --init
  start scm
  # The other machines wait for join.pem, so it comes last. Both commands wait until SCM is up.
  ozone admin cert client root "$shared/client.pem"
  ozone admin cert join --as om,datanode "$shared/join.pem"
fi
until [ -s "$shared/join.pem" ]; do pause; done
if has datanode; then start datanode; fi
if has om; then
  [ -e "$data/metadata/om/current/VERSION" ] || ozone om --init
  start om
fi
if has s3g; then start s3g; fi
if has httpfs; then start httpfs; fi
if has mount; then
  mkdir -p "$mountpoint"
  start mount "$OZONE_OM_HOST" "$mountpoint"
fi

while pause; do
  for pid in $running; do
    kill -0 "$pid" 2>/dev/null || { echo "run-machine: a server has exited, stopping the others" >&2; exit 1; }
  done
done
