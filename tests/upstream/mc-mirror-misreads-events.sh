#!/usr/bin/env bash
# `mc mirror --watch` drops the trailing slash from the key of an event. So the removal of the folder `a/` deletes the copy of the
# key `a`, and the removal of `b/` leaves all below `b/`. It also takes a key with `%2F` for an escaped one. It reports no error.
#
# Seen with mc RELEASE.2025-08-13T08-35-41Z. Needs micromamba, or that mc in $MC.
# Expected: an event concerns exactly its key.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
if [[ -z ${MC:-} ]]; then
  micromamba create --quiet --yes --prefix "$dir/env" -c conda-forge minio-client=2025.08.13.08.35.41
fi

python3 - "${MC:-$dir/env/bin/mc}" "$dir" <<'PYTHON'
import http.server, json, os, subprocess, sys, threading, time
from pathlib import Path

mc, work = sys.argv[1], Path(sys.argv[2])
copy = work / "copy"
for name in ["a", "b/file", "c%2Fd", "c/d", "last"]:
    (copy / name).parent.mkdir(parents=True, exist_ok=True)
    (copy / name).touch()


class Stub(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        if "events=" in self.path:
            for key in ["a/", "b/", "c%2Fd", "last"]:
                record = {"eventName": "s3:ObjectRemoved:Delete", "s3": {"bucket": {"name": "bucket"}, "object": {"key": key}}}
                self.wfile.write(json.dumps({"Records": [record]}).encode() + b"\n")
            threading.Event().wait()
        elif self.command == "GET":
            self.wfile.write(b"<LocationConstraint/>" if "location" in self.path else b"<ListBucketResult/>")

    do_HEAD = do_GET
    log_message = lambda *_: None


server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Stub)
threading.Thread(target=server.serve_forever, daemon=True).start()
env = dict(os.environ, MC_HOST_stub=f"http://finding:no-secret@127.0.0.1:{server.server_port}", MC_CONFIG_DIR=work / "mc")
process = subprocess.Popen([mc, "--quiet", "mirror", "--watch", "stub/bucket", copy], env=env, stdout=subprocess.DEVNULL)
left = lambda: sorted(str(it.relative_to(copy)) for it in copy.rglob("*") if it.is_file())
expected, end = ["b/file", "c%2Fd"], time.monotonic() + 20
while left() != expected and time.monotonic() < end:
    time.sleep(0.1)
process.kill()
print("after the removal of a/, b/, c%2Fd and last, the copy has", left())
sys.exit(None if left() == expected else f"the behaviour has changed: expected {expected}")
PYTHON
