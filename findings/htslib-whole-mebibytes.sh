#!/usr/bin/env bash
# htslib cannot read a file from S3 to its end if the length is a multiple of 1 MiB. This affects one file in a million,
# on every read. htslib fetches 1 MiB ranges and treats a short response as the end of the file. If the last range is
# full, it requests a range past the end. S3 must reject that (416 InvalidRange), and htslib reports an input error.
# The same file is readable from disk, and from S3 with one byte more or less. The operator sees a 416 in the store's
# log, which is the correct response.
#
# Expected: the length of a BAM file does not matter.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet --only-binary :all: pysam==0.24.1

cat > "$dir/read.py" <<'PYTHON'
import atexit
import http.server
import os
import re
import signal
import sys

MIB = 2**20
file = sys.argv[1]


class Store(http.server.BaseHTTPRequestHandler):
    """Serves one object, with S3's semantics for range requests."""

    protocol_version = "HTTP/1.1"

    def do_GET(self):
        if not self.path.endswith(".bam"):
            return self.answer(404)
        with open(file, "rb") as opened:
            content = opened.read()
        first, last = map(int, re.fullmatch(r"bytes=(\d+)-(\d+)", self.headers["Range"]).groups())
        if first >= len(content):
            return self.answer(416)
        part = content[first : last + 1]
        self.answer(206, part, f"bytes {first}-{first + len(part) - 1}/{len(content)}")

    def answer(self, status, body=b"", content_range=None):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        if content_range:
            self.send_header("Content-Range", content_range)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Store)
child = os.fork()
if child == 0:
    signal.alarm(60)
    server.serve_forever()
atexit.register(os.kill, child, signal.SIGKILL)
os.environ.update(
    HTS_S3_HOST=f"127.0.0.1:{server.server_port}",
    HTS_S3_ADDRESS_STYLE="path",
    AWS_ACCESS_KEY_ID="key",
    AWS_SECRET_ACCESS_KEY="secret",
)

import pysam


def make(size):
    """Writes a BAM file of `size` bytes with one read, padded with a header comment."""
    comment = size // 2
    while not os.path.exists(file) or os.path.getsize(file) != size:
        header = {"SQ": [{"SN": "chr1", "LN": 1000}], "CO": ["x" * comment]}
        with pysam.AlignmentFile(file, "wbu", header=header) as bam:
            bam.write(pysam.AlignedSegment.fromstring("one\t4\t*\t0\t0\t*\t*\t0\t0\t*\t*", bam.header))
        comment += size - os.path.getsize(file)


def read(place):
    try:
        with pysam.AlignmentFile(place) as bam:
            return f"{sum(1 for _ in bam.fetch(until_eof=True))} read"
    except OSError:
        return "OSError"


for size in MIB - 1, MIB, MIB + 1, 2 * MIB:
    make(size)
    print(f"{size} bytes: {read(file)} from disk, {read('s3+http://bucket/one.bam')} from S3")
PYTHON

seen=$(timeout 60 "$dir/venv/bin/python" "$dir/read.py" "$dir/one.bam" 2> "$dir/messages") || {
    cat "$dir/messages" >&2
    exit 1
}
htslib=$("$dir/venv/bin/python" -c 'import pysam; print(pysam.version.__htslib_version__)')
echo "pysam 0.24.1 with htslib $htslib"
echo "expected: 1 read from disk, 1 read from S3, at any length"
echo "seen:     ${seen//$'\n'/$'\n          '}"
[[ $seen == "1048575 bytes: 1 read from disk, 1 read from S3
1048576 bytes: 1 read from disk, OSError from S3
1048577 bytes: 1 read from disk, 1 read from S3
2097152 bytes: 1 read from disk, OSError from S3" ]]
