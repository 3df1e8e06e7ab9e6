#!/usr/bin/env bash
# fsspec's WebHDFS client cannot write in the mode "ab". It asks for the address of the append, discards the answer, and
# posts the data to the URL None.
#
# Expected: the data is appended, as it is in the mode "wb".
# Needs python3 with venv, or PYTHON with fsspec and requests.
set -euo pipefail

if [[ -z ${PYTHON:-} ]]; then
    dir=$(mktemp -d)
    trap 'rm -rf "$dir"' EXIT
    python3 -m venv "$dir"
    "$dir/bin/pip" install --quiet fsspec==2026.9.0 requests
    PYTHON=$dir/bin/python3
fi
no_proxy=127.0.0.1 "$PYTHON" - <<'PY'
import http.server, sys, threading
import fsspec

written = []

class TwoSteps(http.server.BaseHTTPRequestHandler):
    def do_PUT(self):
        if self.rfile.read(int(self.headers.get("Content-Length", 0))):
            written.append(self.path.split("?")[0].removeprefix("/webhdfs/v1"))
        second = 201 if self.command == "PUT" else 200
        self.send_response_only(second if "data=true" in self.path else 307)
        self.send_header("Location", f"http://{self.headers['Host']}{self.path}&data=true")
        self.end_headers()
    do_POST = do_PUT

server = http.server.HTTPServer(("127.0.0.1", 0), TwoSteps)
threading.Thread(target=server.serve_forever, daemon=True).start()
fs = fsspec.filesystem("webhdfs", host="127.0.0.1", port=server.server_port)
print(f"fsspec {fsspec.__version__}")
print("expected: data for ['/wb', '/ab']")
for mode in ["wb", "ab"]:
    try:
        with fs.open(f"/{mode}", mode) as file:
            file.write(b"data")
    except ValueError as error:
        print(f"{mode}: {error}")
print(f"seen: data for {written}")
sys.exit(written != ["/wb"])
PY
