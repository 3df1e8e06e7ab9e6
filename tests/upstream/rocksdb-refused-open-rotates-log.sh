#!/usr/bin/env bash
# RocksDB refuses to open a database that another process has open, but only after it has renamed that process's info
# log. With a limit on the size and number of logs, a few refused opens delete the log that the running process writes.
#
# Expected: an open that fails on the lock changes nothing in the directory.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check rocksdict==0.3.29

cat > probe.py <<'PYTHON'
import os, subprocess, sys
from rocksdict import Options, Rdict

options = Options()
options.set_keep_log_file_num(2)
options.set_max_log_file_size(4 << 20)
db = Rdict("db", options)
log = open("db/LOG")
print("rocksdict 0.3.29,", log.readline().split(" ", 2)[-1].strip())
print("expected: the running database keeps its log")
links = []
for attempt in range(3):
    second = subprocess.run([sys.executable, __file__], capture_output=True, text=True)
    assert "While lock file" in second.stderr, second.stderr
    links.append(os.fstat(log.fileno()).st_nlink)
    print(f"seen after refused open {attempt + 1}:", os.path.basename(os.readlink(f"/proc/self/fd/{log.fileno()}")))
assert links == [1, 0, 0], links
PYTHON
venv/bin/python probe.py
