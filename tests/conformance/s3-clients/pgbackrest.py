"""pgBackRest saves and restores PostgreSQL in a versioned and encrypted bucket. It verifies the gateway's certificate."""

import json
import os
import shutil
from contextlib import contextmanager
from pathlib import Path

from scenario import HANG_SECONDS, equal, moment, wait_until

# PostgreSQL refuses to run as root.
ACCOUNT = {"user": "postgres", "group": "postgres", "extra_groups": []} if os.geteuid() == 0 else {}


class Database:
    def __init__(self, it):
        self.it, self.data = it, it.dir / "database"
        initdb = max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), key=lambda path: float(path.parts[-3]))
        it.env |= {
            "PATH": f"{initdb.parent}:{it.env['PATH']}",
            "PGDATA": str(self.data),
            "PGHOST": str(it.dir),
            "PGDATABASE": "postgres",
            "PGCTLTIMEOUT": str(HANG_SECONDS),
            "PGBACKREST_CONFIG": str(it.dir / "pgbackrest.conf"),
            "PGBACKREST_STANZA": "main",
        }
        if ACCOUNT:
            shutil.chown(it.dir, ACCOUNT["user"])
        self.run("initdb", "--no-sync", "--data-checksums")
        (self.data / "postgresql.conf").write_text(f"""
listen_addresses = ''
unix_socket_directories = '{it.dir}'
fsync = off
archive_mode = on
archive_command = 'pgbackrest archive-push %p'
""")
        (it.dir / "pgbackrest.conf").write_text(f"""
[global]
repo1-type=s3
repo1-path=/repo
repo1-s3-bucket={it.bucket}
repo1-s3-endpoint={it.gateway.host}
repo1-s3-region=us-east-1
repo1-s3-key={it.gateway.access_key}
repo1-s3-key-secret={it.gateway.secret}
repo1-s3-uri-style=path
repo1-storage-port={it.gateway.port}
repo1-storage-ca-file={it.gateway.certificate}
repo1-retention-full=1
archive-timeout={HANG_SECONDS}
compress-type=lz4
process-max=2
start-fast=y
lock-path={it.dir}
log-path={it.dir}
spool-path={it.dir}
[main]
pg1-path={self.data}
pg1-socket-path={it.dir}
""")

    def run(self, *command):
        return self.it.run(*command, **ACCOUNT)

    def sql(self, statement):
        return self.run("psql", "--no-align", "--tuples-only", "--command", statement).strip()

    def digest(self):
        return self.sql("SELECT count(*), md5(string_agg(id || body, ',' ORDER BY id)) FROM notes")

    @contextmanager
    def running(self):
        """Runs the server, and then destroys its files."""
        try:
            self.run("pg_ctl", "start", "--log=postgres.log")
            wait_until(lambda: self.sql("SELECT pg_is_in_recovery()") == "f")
            yield
        finally:
            self.it.attempt("pg_ctl", "stop", "--mode=immediate", **ACCOUNT)
        shutil.rmtree(self.data)

    def restored_digest(self, *options):
        self.run("pgbackrest", "restore", "--archive-mode=off", *options)
        with self.running():
            return self.digest()


def pgbackrest(it):
    it.enable_versioning()
    it.encrypt_by_default()
    database = Database(it)
    with database.running():
        database.run("pgbackrest", "stanza-create")
        database.sql("CREATE TABLE notes AS SELECT id, md5(random()::text) body FROM generate_series(1, 200000) id")
        database.run("pgbackrest", "backup", "--type=full")
        database.sql("UPDATE notes SET body = 'in the incremental backup' WHERE id <= 100")
        database.run("pgbackrest", "backup", "--type=incr")
        database.sql("INSERT INTO notes VALUES (0, 'only in the archived log')")
        database.run("pgbackrest", "check")  # Archives the current segment.
        expected = database.digest()
    [stanza] = json.loads(database.run("pgbackrest", "info", "--output=json"))
    equal([backup["type"] for backup in stanza["backup"]], ["full", "incr"])
    assert any("-" in version["ETag"] for version in it.versions()), "no file was large enough for a multipart upload"
    equal(database.restored_digest(), expected)

    before = moment()
    database.run("pgbackrest", "stop")
    database.run("pgbackrest", "stanza-delete", "--force")
    database.run("pgbackrest", "start")
    equal(it.objects(), {})
    if "--repo-target-time" not in database.run("pgbackrest", "help", "restore"):
        print("skipped the restore from a deleted repository: it needs pgBackRest 2.54 or later")
        return
    equal(database.restored_digest("--repo=1", f"--repo-target-time={before:%F %T}+00"), expected)
