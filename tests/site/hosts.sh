# shellcheck shell=bash
# The hosts and users of the site. tests/cluster/site/site.rs has the same numbers.

# shellcheck disable=SC2034 # The steps use them.
readonly MANAGERS=(1 2 3) SERVERS=(1 2 3 4 5 6) EDGE=9
# It joins in the step `larger_host`.
readonly SPARE=10
# The clients. The mount of OLD has only the FUSE features of Linux 5.14.
readonly NEW=7 OLD=8
# The size of each disk of a server. The spare host has four, and the others two. Their images are sparse.
# Only the first zone has unequal hosts. Otherwise the disks of one large host limit all writers, whatever the balancer does.
readonly DISK_GIB=([1]=30 60 120 20 60 120 [SPARE]=120)
readonly NET=10.9.0 BUCKETS=/mnt/ozone/s3v MANUAL=/run/site/docs/operations
readonly USERS=(ann bob)

# Runs a function or a command as the user $1 on the host $2, in the user's home. There, HOST is the number of the host, and OTHER
# that of the other client.
as() {
  local user=$1 host=$2 entrance
  shift 2
  IFS=' ' read -ra entrance <<<"$(<"$SHARED/entrance$host")"
  nsenter "${entrance[@]}" setpriv --reuid="$user" --regid="$user" --init-groups \
    env -i -C "/srv/home/$user" PATH=/usr/sbin:/usr/bin LANG=C.UTF-8 HOME="/srv/home/$user" USER="$user" \
    HOST="$host" OTHER=$((NEW + OLD - host)) bash /run/site/tests/site/run.sh "$@"
}

on() { as root "$@"; }

# Runs a command as Ann on the client $1, in the step's directory.
on_client() { as ann "$1" in_directory "${DIR:-.}" "${@:2}"; }

# The same on both clients at once.
on_both() {
  local host jobs=()
  for host in $NEW $OLD; do
    on_client "$host" "$@" &
    jobs+=($!)
  done
  await "${jobs[@]}"
}

# Waits for all given jobs, and fails if one has failed.
await() {
  local job status=0
  for job in "$@"; do wait "$job" || status=$?; done
  return $status
}

in_directory() {
  cd "$1"
  "${@:2}"
}

# Does the work of the operating system at each boot of the host $1. $2 is the directory of the tools, or empty.
prepare_host() {
  local disk
  hostname "host$1"
  [[ -d /srv/home ]] || install_system "$1"
  for disk in /srv/disk?.img; do
    [[ ! -e $disk ]] || mount -o loop,noinit_itable "$disk" "${disk%.img}"
  done
  mount --mkdir --bind "$SHARED" /run/site
  [[ -z $2 ]] || mount --mkdir --bind "$2" /run/tools
  mount -t tmpfs tmpfs /dev/shm
  mount -t tmpfs tmpfs /tmp
  mount -t tmpfs -o mode=755 tmpfs /root
  # Programs from conda-forge need their original path, which is usually below root's private home.
  [[ -z $2 ]] || mount --mkdir --bind /run/tools "$2"
  echo "$2" >/run/tools-path
}

install_system() {
  local host disk user uid=4321
  mkdir -p /srv/home/root
  # Accounts of the real machine may have these names.
  sed -i -E '/^(ann|bob|team):/d' /etc/{passwd,group,shadow,gshadow}
  groupadd --gid 4320 team
  for user in "${USERS[@]}"; do
    useradd --create-home --base-dir /srv/home --user-group --groups team --uid $((uid++)) "$user"
  done
  {
    echo '127.0.0.1 localhost'
    for host in $(seq $SPARE); do echo "$NET.$host host$host"; done
    echo "$NET.$EDGE $S3_NAME $CONSOLE_NAME"
  } >/etc/hosts
  # The network has no name server.
  printf '%s: files\n' passwd group shadow hosts services protocols >/etc/nsswitch.conf
  for disk in $(disks_of "$1"); do
    mkdir "$disk"
    mkfs.ext4 -q -T largefile -O ^resize_inode -E lazy_itable_init,lazy_journal_init "$disk.img" "${DISK_GIB[$1]}G"
  done
}

disks_of() { [[ -z ${DISK_GIB[$1]:-} ]] || seq -f /srv/disk%g $(($1 == SPARE ? 4 : 2)); }

first_steps() {
  local layout
  on 1 follow "$MANUAL/installation.md" 'First steps' >/dev/null
  on 1 add_users
  for layout in fso obs; do
    on 1 ozone sh bucket create --layout $layout --user ann s3v/ann-$layout
  done
  on 1 ozone sh bucket create --type EC --replication rs-3-2-1024k --user ann s3v/stripes
  eventually on 1 ozone doctor
}

# Prints the servers that have joined.
servers() {
  echo "${SERVERS[*]}"
  [[ ! -e $SHARED/spare-joined ]] || echo $SPARE
}

# Records a measurement. The run prints it also if the step passes.
figure() { echo "  $*" >>"$SHARED/figures"; }

add_users() {
  local user
  cd "$SHARED"
  for user in "${USERS[@]}"; do
    ozone user add "$user" >"$user.keys"
  done
  cp /etc/ozone/ca.crt .
}

# Prints the row $1 of the keys that `ozone user add` has printed for Ann, or into the file $KEYS.
key_of_ann() { sed -n "s/^ *$1  *//Ip" "$SHARED/${KEYS:-ann.keys}"; }

# Fails if a user's program still runs on a client, or a mount does not answer.
clients_are_idle() {
  local host
  for host in $NEW $OLD; do
    equal "$(on "$host" ps --no-headers -o stat,comm -u "${USERS[*]}" | grep -v ^Z)" ''
    on "$host" timeout --signal=KILL 60 sync $BUCKETS/..
  done
}

# Writes the same tree of $2 files on each host, in the directory $1. Some files are inline, and others have blocks.
make_tree() {
  local n
  mkdir -p "$1"/dir{0..3}
  for n in $(seq "$2"); do seq "$n" $((n + (n % 10 ? 100 : 50000))) >"$1/dir$((n % 4))/file$n"; done
  find "$1" -exec touch -d 2020-02-02 {} +
}
