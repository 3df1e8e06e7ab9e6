# shellcheck shell=bash
# Programs that work on trees of files. Each client verifies the work of the other.

# Shows that the switch has reached the mount of OLD.
step_old_kernel() {
  local file=$BUCKETS/ann-fso/born
  as ann $NEW touch $file
  # The time of birth needs the request STATX of Linux 6.6.
  equal "$(as ann $OLD stat -c %W $file)" 0
  test "$(as ann $NEW stat -c %W $file)" -gt 0
}

step_git() {
  on_client $NEW git init -q --bare --template= origin
  on_both git_push
  on_both git_merge
  on_client $OLD git -C origin gc -q
  on_both git_verify
}

git_push() {
  git config --global user.name Ann
  git config --global user.email ann@example.com
  git clone -q --template= origin "clone$HOST"
  cd "clone$HOST"
  make_tree "from$HOST" 10
  echo "$HOST" >"from$HOST/author"
  git add .
  git commit -qm "work of $HOST"
  git push -q origin "HEAD:refs/heads/host$HOST"
}

git_merge() { git -C "clone$HOST" pull -q --no-rebase --no-edit --allow-unrelated-histories origin "host$OTHER"; }

git_verify() {
  git -C origin fsck --full --strict
  git -C "clone$OTHER" fsck --full --strict
  git -C "clone$OTHER" diff --exit-code HEAD
  equal "$(git -C "clone$OTHER" ls-files | wc -l)" 22
  diff -r -x .git "clone$HOST" "clone$OTHER"
}

step_rsync() {
  local files
  for files in 200 150; do
    on_both rsync_copy $files
    on_both rsync_verify
  done
}

rsync_copy() {
  rm -rf ~/tree
  mkdir ~/tree
  seq "$1" >~/tree/changed
  make_tree ~/tree "$1"
  rsync -a --delete ~/tree/ "from$HOST"
}

rsync_verify() {
  rsync -a --delete --checksum --dry-run --itemize-changes ~/tree/ "from$OTHER" >~/differences
  equal "$(<~/differences)" ''
}

step_ccache() {
  on_both ccache_build
  on_both ccache_rebuild
  # ccache locks its shared statistics with symbolic links. An object store has none, so updates of both hosts can collide there.
  if [[ $1 != obs ]]; then
    equal "$(ccache_count 'cache_hit|^cache_miss')" 40
  fi
}

ccache_count() { on_client $NEW ccache -d cache --print-stats | awk -v name="$1" '$1 ~ name { n += $2 } END { print n }'; }

ccache_rebuild() {
  CCACHE_STATSLOG=$(mktemp)
  export CCACHE_STATSLOG
  ccache_build
  equal "$(grep -c cache_hit "$CCACHE_STATSLOG")" 10
}

ccache_build() {
  local n
  export CCACHE_DIR=$PWD/cache CCACHE_TEMPDIR=/tmp/ccache
  cd "$(mktemp -d)"
  for n in {1..10}; do
    echo "int variable$n;" >"$n.c"
    touch -d yesterday "$n.c"
    ccache gcc -c "$n.c"
    equal "$(nm -j "$n.o")" "variable$n"
  done
}

step_borg() {
  on_client $NEW run_borg init --encryption none repository
  on_both borg_save
  on_both borg_restore
  on_client $OLD run_borg check --verify-data repository
}

run_borg() { BORG_UNKNOWN_UNENCRYPTED_REPO_ACCESS_IS_OK=yes borg --lock-wait 300 "$@"; }

borg_save() {
  make_tree "from$HOST" 40
  head -c 1M /dev/urandom >"from$HOST/random"
  run_borg create "repository::host$HOST" "from$HOST"
}

borg_restore() {
  local dir=$PWD
  cd "$(mktemp -d)"
  run_borg extract "$dir/repository::host$OTHER"
  diff -r "from$OTHER" "$dir/from$OTHER"
}

# Four ranks on both clients write one file, with each implementation of MPI-IO. mpirun itself runs outside the hosts.
step_mpi() {
  local io
  for io in ompio ^ompio; do
    env -i PATH=/usr/sbin:/usr/bin HOME="$SHARED" mpirun.openmpi --allow-run-as-root --host "$NET.$NEW:2,$NET.$OLD:2" --wdir "$DIR" \
      --map-by node --bind-to none --mca plm_rsh_agent "env $SHARED/tests/site/run.sh mpi_login" --mca plm_rsh_no_tree_spawn 1 \
      --mca mpi_yield_when_idle 1 --mca pml ob1 --mca btl self,tcp --mca io $io --mca sharedfp lockedfile \
      /usr/bin/python3 -m mpi4py /run/site/tests/site/steps/ranks.py "$DIR/${io/^ompio/romio}"
  done
}

# Stands in for ssh. The first word of that agent must exist on each host.
mpi_login() { as ann "${1##*.}" sh -c "${*:2}"; }

# A default ACL lets a team share a bucket, whatever the umask of a member is.
step_team() {
  local bucket=team-$1-$$
  on 1 ozone sh bucket create --layout "$1" --user ann "s3v/$bucket"
  as ann $NEW setfacl -m g:team:rwx,d:g:team:rwx,d:o::- "$BUCKETS/$bucket"
  as ann $NEW tee "$BUCKETS/$bucket/report" <<<one
  equal "$(as bob $OLD cat "$BUCKETS/$bucket/report")" one
  as bob $OLD tee -a "$BUCKETS/$bucket/report" <<<two || fail 'a colleague cannot change the file'
  equal "$(as ann $NEW xargs -a "$BUCKETS/$bucket/report")" 'one two'
}

# A job has a file open, while the other client creates files in directories that the job has looked into.
step_neighbour() {
  local n name
  on_client $OLD sh -ec 'touch input; for n in 1 2 3 4 5; do mkdir dir$n; touch dir$n/old; done; sync /mnt/ozone'
  coproc on_client $NEW watch_input
  for n in {1..5} 1; do
    echo "dir$n/old" >&"${COPROC[1]}"
    read -r name <&"${COPROC[0]}"
    [[ $name == "$DIR/input" ]] || fail "an unchanged file appears as deleted: $name"
    on_client $OLD touch "dir$n/new"
  done
}

# For each path on the standard input, looks it up, and prints the name of the open file.
watch_input() {
  local path
  exec 3<input
  while read -r path; do
    stat "$PWD/input" "$path" >/dev/null
    readlink /proc/self/fd/3
  done
}
