#!/usr/bin/env bash
# RocksDB divides `max_open_files` among the 64 shards of its table cache. With a limit of 64, each shard holds one file.
# A database of 30 files then never has all of them open, and some reads open their file again each time.
#
# Expected: a database with fewer files than its limit opens each once.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check rocksdict==0.3.29

cat > probe.py <<'PYTHON'
import glob, re
from rocksdict import AccessType, Options, Rdict

FILES, ROUNDS = 30, 100
keys = [b"%02d" % n for n in range(FILES)]
options = Options(raw_mode=True)
options.set_disable_auto_compactions(True)
db = Rdict("db", options)
for key in keys:
    db[key] = key
    db.flush()
db.close()
assert len(glob.glob("db/*.sst")) == FILES
print("rocksdict 0.3.29,", open("db/LOG").readline().split(" ", 2)[-1].strip())

def opens(shard_bits):
    options = Options(raw_mode=True)
    options.set_max_open_files(64)
    options.enable_statistics()
    if shard_bits is not None:
        options.set_table_cache_num_shard_bits(shard_bits)
    db = Rdict("db", options, column_families={"default": options}, access_type=AccessType.read_only())
    for _ in range(ROUNDS):
        assert [db[key] for key in keys] == keys
    return int(re.search(r"rocksdb.no.file.opens COUNT : (\d+)", options.get_statistics())[1])

default, one_shard = opens(None), opens(0)
print(f"expected: {FILES} opens for {FILES * ROUNDS} reads")
print(f"seen: {default} with the default shards, and {one_shard} with one shard")
assert default > FILES + ROUNDS and one_shard == FILES
PYTHON
venv/bin/python probe.py
