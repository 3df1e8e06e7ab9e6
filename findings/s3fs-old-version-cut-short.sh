#!/usr/bin/env bash
# s3fs's `cat_file(path, version_id=…)` takes the size from the current version. If that is over 50 MiB, it reads only that
# many bytes of the old version, without an error.
#
# Expected: the whole version, as with the path "PATH?versionId=…".
# Needs python3 with venv, or PYTHON with s3fs.
set -euo pipefail

if [[ -z ${PYTHON:-} ]]; then
    dir=$(mktemp -d)
    trap 'rm -rf "$dir"' EXIT
    python3 -m venv "$dir"
    "$dir/bin/pip" install --quiet s3fs==2026.9.0
    PYTHON=$dir/bin/python3
fi
no_proxy=127.0.0.1 "$PYTHON" - <<'PY'
import http.server, sys, threading
import s3fs

SIZES = {"old": 60 << 20, "current": 51 << 20}

class TwoVersions(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        version = "old" if "versionId=old" in self.path else "current"
        length = size = SIZES[version]
        self.send_response_only(206 if "Range" in self.headers else 200)
        if "Range" in self.headers:
            first, last = (min(int(it), size - 1) for it in self.headers["Range"].removeprefix("bytes=").split("-"))
            length = last + 1 - first
            self.send_header("Content-Range", f"bytes {first}-{last}/{size}")
        self.send_header("Content-Length", length)
        self.send_header("x-amz-version-id", version)
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(bytes(length))
    do_HEAD = do_GET

server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), TwoVersions)
threading.Thread(target=server.serve_forever, daemon=True).start()
fs = s3fs.S3FileSystem(anon=True, version_aware=True, endpoint_url=f"http://127.0.0.1:{server.server_port}")
by_path = len(fs.cat_file("bucket/key?versionId=old"))
by_argument = len(fs.cat_file("bucket/key", version_id="old"))
print(f"s3fs {s3fs.__version__}")
print(f"expected: {SIZES['old']} bytes both ways")
print(f"seen: {by_path} with the id in the path, {by_argument} with the id as an argument")
sys.exit((by_path, by_argument) != (SIZES["old"], SIZES["current"]))
PY
