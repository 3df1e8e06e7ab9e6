# shellcheck shell=bash
# Databases and mail.

lite() { sqlite3 -bail -cmd '.timeout 300000' "$@"; }

# Both clients increment a counter in one database. Each also fills one in WAL mode, which the other opens afterwards.
step_sqlite() {
  on_client $NEW lite shared.db 'create table t (n, body)'
  on_both sqlite_write
  on_both sqlite_verify
}

sqlite_commits() { seq -f 'begin immediate; insert into t select count(*), randomblob(%g000) from t; commit;' 10; }

sqlite_write() {
  sqlite_commits | lite shared.db
  equal "$(lite "own$HOST.db" 'pragma journal_mode=wal; create table t (n, body)')" wal
  sqlite_commits | lite "own$HOST.db"
}

sqlite_verify() {
  local query='select count(distinct n), sum(length(body)) from t; pragma integrity_check'
  equal "$(lite shared.db "$query" | xargs)" '20|110000 ok'
  equal "$(lite "own$OTHER.db" "$query" | xargs)" '10|55000 ok'
}

# As in a rolling update, a second host opens a database in WAL mode. It may be refused, but no commit may vanish.
step_shared_wal() {
  local answer n commits=0
  on_client $NEW lite db 'pragma journal_mode=wal; create table t (n)'
  coproc on_client $NEW lite db
  local service=$COPROC_PID
  for n in {1..5}; do
    echo "insert into t values ($n); select 'committed';" >&"${COPROC[1]}"
    read -r answer <&"${COPROC[0]}"
    equal "$answer" committed
    commits=$((commits + 1))
    if on_client $OLD sqlite3 db "insert into t values (-$n)"; then commits=$((commits + 1)); fi
  done
  echo .quit >&"${COPROC[1]}"
  wait "$service"
  answer=$(on_client $NEW lite db 'select count(*) from t')
  ((answer == commits)) || fail "SQLite has lost commits: $answer of $commits rows are left"
}

# Each client's server commits rows and is killed. The other client then recovers its files.
step_mariadb() {
  on_both mariadb_write
  on_both mariadb_recover
}

maria() { mariadb --no-defaults --socket=/tmp/mariadb.sock --skip-column-names --execute="$1"; }

mariadb_start() {
  mariadbd --no-defaults --datadir="$PWD/$1" --socket=/tmp/mariadb.sock --pid-file=/tmp/mariadb.pid --skip-networking \
    --skip-grant-tables --innodb-log-file-size=8M --innodb-buffer-pool-size=8M &
  until maria 'select 1' &>/dev/null; do
    kill -0 $!
    sleep 0.2
  done
}

mariadb_write() {
  mkdir "data$HOST"
  mariadb_start "data$HOST"
  maria 'create database d; use d;
    create table t (id int primary key, n int, s char(200), key (s)) select seq id, 0 n, md5(seq) s from seq_1_to_5000'
  maria "$(seq -f "update d.t set n = $HOST where id = %g;" 1 50 5000)"
  kill -9 $!
  wait $! || true
}

mariadb_recover() {
  mariadb_start "data$OTHER"
  equal "$(maria 'select count(*), sum(n) from d.t where s = binary md5(id); check table d.t' | xargs)" \
    "5000 $((100 * OTHER)) d.t check status OK"
  maria shutdown
  wait $!
}

# Runs doveadm on the Maildir in the working directory, with the default mappings and locks.
dove() {
  if [[ $(dovecot --version) == 2.3* ]]; then
    echo "mail_location = maildir:$PWD/mail"
  else
    printf '%s\n' dovecot_{config,storage}_version=2.4.0 mail_driver=maildir "mail_path=$PWD/mail"
  fi >~/dovecot.conf
  printf '%s\n' ssl=no base_dir=/tmp/dovecot stats_writer_socket_path= >>~/dovecot.conf
  doveadm -c ~/dovecot.conf "$@"
}

# Both clients store mail in one mailbox, and then mark that of the other as read.
step_dovecot() {
  on_client $NEW dove mailbox status messages INBOX
  on_both dovecot_save
  on_both dovecot_mark
  on_both dovecot_verify
}

dovecot_save() {
  local n
  for n in {1..5}; do printf 'From: host%s@example.com\n\nmail %s.%s\n' "$HOST" "$HOST" "$n" | dove save; done
}

dovecot_mark() { dove flags add '\Seen' mailbox INBOX from "host$OTHER"; }

dovecot_verify() {
  equal "$(dove fetch body mailbox INBOX seen | grep ^mail | sort)" "$(printf 'mail %s\n' {$NEW,$OLD}.{1..5})"
}

# A mail server on the other client delivers into a quiet Maildir.
step_new_mail() {
  local count
  on_client $NEW mkdir -p mail/{cur,new,tmp}
  # Dovecot does not trust the time of a directory that has just changed.
  on_client $NEW touch -d yesterday mail/{cur,new}
  equal "$(on_client $NEW dove mailbox status -t messages INBOX)" messages=0
  on_client $OLD sh -ec 'echo "Subject: news" >mail/tmp/1.host; mv mail/tmp/1.host mail/new'
  count=$(on_client $NEW dove mailbox status -t messages INBOX)
  [[ $count == messages=1 ]] || fail "Dovecot misses delivered mail: $count"
}
