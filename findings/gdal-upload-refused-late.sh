#!/usr/bin/env bash
# GDAL reports success for a file that S3 did not store, if S3 rejects the upload after sending the response status.
# Completing a multipart upload can take minutes, so S3 sends "200 OK" first and reports the outcome in the body.
# Amazon's documentation of CompleteMultipartUpload requires clients to check the body for an <Error>. GDAL's /vsis3/
# checks only the status. To avoid silent data loss, a store should send the status only once the outcome is known.
#
# Expected: a write whose upload is refused raises an error, whether the refusal comes as 403 or after 200.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet --only-binary :all: pyogrio==0.13.0 numpy==2.3.5 certifi==2025.11.12 packaging==25.0

cat > "$dir/write.py" <<'PYTHON'
import atexit
import http.server
import os
import signal
import struct
import sys

REFUSAL = (
    b'<?xml version="1.0" encoding="UTF-8"?>\n'
    b"<Error><Code>InternalError</Code><Message>Try again.</Message></Error>"
)
UPLOAD = (
    b'<?xml version="1.0" encoding="UTF-8"?>\n'
    b'<InitiateMultipartUploadResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">'
    b"<Bucket>bucket</Bucket><Key>points.fgb</Key><UploadId>1</UploadId></InitiateMultipartUploadResult>"
)


class Store(http.server.BaseHTTPRequestHandler):
    """Accepts the parts of an upload but rejects its completion, so no object is ever created."""

    protocol_version = "HTTP/1.1"

    def answer(self, status, body=b""):
        self.send_response(status)
        self.send_header("ETag", '"part"')
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def do_GET(self):
        self.answer(404)

    do_HEAD = do_GET

    def do_PUT(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.answer(200)

    def do_POST(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.path.endswith("?uploads"):
            self.answer(200, UPLOAD)
        else:
            self.answer(int(sys.argv[1]), REFUSAL)

    def log_message(self, *_):
        pass


server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Store)
child = os.fork()
if child == 0:
    signal.alarm(60)
    server.serve_forever()
atexit.register(os.kill, child, signal.SIGKILL)
os.environ.update(
    AWS_S3_ENDPOINT=f"127.0.0.1:{server.server_port}",
    AWS_HTTPS="NO",
    AWS_VIRTUAL_HOSTING="FALSE",
    AWS_ACCESS_KEY_ID="key",
    AWS_SECRET_ACCESS_KEY="secret",
    AWS_REGION="us-east-1",
    VSIS3_CHUNK_SIZE="5",
)

import numpy
import pyogrio.raw

points = numpy.array([struct.pack("<BIdd", 1, 1, x, 0) for x in range(12)], dtype=object)
names = numpy.array(["x" * 2**20] * 12, dtype=object)
try:
    pyogrio.raw.write(
        "/vsis3/bucket/points.fgb",
        points,
        [names],
        ["name"],
        driver="FlatGeobuf",
        geometry_type="Point",
        crs="EPSG:4326",
    )
    print("no error")
except pyogrio.errors.DataSourceError:
    print("DataSourceError")
PYTHON

write() { timeout 60 "$dir/venv/bin/python" "$dir/write.py" "$1"; }
at_once=$(write 403)
late=$(write 200)
gdal=$("$dir/venv/bin/python" -c 'import pyogrio; print(*pyogrio.__gdal_version__, sep=".")')
echo "pyogrio 0.13.0 with GDAL $gdal: 12 MiB written to /vsis3/ in parts, completion refused"
echo "expected: DataSourceError after 403, DataSourceError after 200 with <Error>"
echo "seen:     $at_once after 403, $late after 200 with <Error>"
[[ $at_once == DataSourceError && $late == "no error" ]]
