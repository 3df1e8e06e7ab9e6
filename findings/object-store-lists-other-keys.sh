#!/usr/bin/env bash
# The `object_store` crate, here through its binding obstore, lists the S3 keys "/a" and "a/" as "a", without an error. A program that
# copies what it lists gets the content of "a" three times. One key "b//c" fails the listing of its whole page.
# The crate documents that its paths have no such slashes.
#
# Expected: the stored keys, or an error for each key that a path cannot express.
# Needs python3 with venv, or PYTHON with obstore.
set -euo pipefail

if [[ -z ${PYTHON:-} ]]; then
    dir=$(mktemp -d)
    trap 'rm -rf "$dir"' EXIT
    python3 -m venv "$dir"
    "$dir/bin/pip" install --quiet obstore==0.12.1
    PYTHON=$dir/bin/python3
fi
no_proxy=127.0.0.1 "$PYTHON" - <<'PY'
import http.server, sys, threading
import obstore

keys = ["/a", "a", "a/"]

class Bucket(http.server.BaseHTTPRequestHandler):
    """The content of each object is its key."""
    def do_GET(self):
        body = self.path.removeprefix("/bucket/")
        if "list-type=2" in self.path:
            entry = "<Contents><Key>{}</Key><Size>{}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            body = f"<ListBucketResult>{''.join(entry.format(key, len(key)) for key in keys)}</ListBucketResult>"
        self.send_response_only(200)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body.encode())

server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Bucket)
threading.Thread(target=server.serve_forever, daemon=True).start()
store = obstore.store.S3Store(
    "bucket", endpoint=f"http://127.0.0.1:{server.server_port}", skip_signature=True, client_options={"allow_http": True})
contents = [bytes(store.get(it["path"]).bytes()).decode() for it in store.list().collect()]
print(f"obstore {obstore.__version__}")
print(f"expected: the contents {keys}")
print(f"seen: {contents}")
keys.append("b//c")
try:
    outcome = str(store.list().collect())
except Exception as error:
    outcome = str(error).splitlines()[0]
print(f"seen with b//c: {outcome}")
sys.exit(contents != ["a"] * 3 or "empty path segment" not in outcome)
PY
