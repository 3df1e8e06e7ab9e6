"""Chromium uses a virtual-hosted bucket from an origin that its CORS rules allow, and then from another."""

import hashlib
import json
import os
import queue
import signal
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl

from common import client

# Ends a hung test.
HANG_SECONDS = 120
s3 = client()
signer = client(os.environ["S3_ENDPOINT"].replace("127.0.0.1", "localhost"), s3={"addressing_style": "virtual"})
reports = queue.Queue()


def links(next_page):
    def link(operation, key="page"):
        return signer.generate_presigned_url(operation, {"Bucket": "web", "Key": key})

    redirect = {"success_action_redirect": next_page}
    return {
        "put": link("put_object"),
        "get": link("get_object"),
        "missing": link("get_object", "missing"),
        "remove": link("delete_object"),
        "post": signer.generate_presigned_post("web", "in/${filename}", dict(redirect), [redirect]),
    }


class Site(BaseHTTPRequestHandler):
    def do_GET(self):
        path, _, query = self.path.partition("?")
        if query:
            reports.put(dict(parse_qsl(query)))
        self.send_response(200)
        self.end_headers()
        if path == "/":
            self.wfile.write(Path(__file__).with_suffix(".html").read_bytes())
        elif path == "/links":
            rest = "" if self.headers["Host"].startswith("app.") else "end"
            self.wfile.write(json.dumps(links(f"http://foreign.localhost:{site.server_port}/{rest}")).encode())


site = ThreadingHTTPServer(("127.0.0.1", 0), Site)
threading.Thread(target=site.serve_forever, daemon=True).start()
rule = {
    "AllowedOrigins": ["http://app.localhost:*"],
    "AllowedMethods": ["GET", "PUT"],
    "AllowedHeaders": ["X-App-*"],
    "ExposeHeaders": ["ETag"],
}
s3.create_bucket(Bucket="web")
s3.put_bucket_cors(Bucket="web", CORSConfiguration={"CORSRules": [rule]})
assert s3.get_bucket_cors(Bucket="web")["CORSRules"] == [rule]
flags = [
    "--headless",
    "--no-sandbox",
    "--no-proxy-server",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--disable-background-networking",
    "--disable-component-update",
    "--host-resolver-rules=MAP *.localhost 127.0.0.1, MAP * ~NOTFOUND",
    f"--user-data-dir={sys.argv[1]}/chromium",
]
browser = subprocess.Popen(["chromium", *flags, f"http://app.localhost:{site.server_port}/"], start_new_session=True)
try:
    allowed, redirected, foreign, _ = (reports.get(timeout=HANG_SECONDS) for _ in range(4))
finally:
    os.killpg(browser.pid, signal.SIGTERM)
    browser.wait()

etag = f'"{hashlib.md5(b"app.localhost").hexdigest()}"'
blocked = dict.fromkeys(["put", "get", "missing", "otherHeader", "otherMethod"], "blocked")
assert allowed == blocked | {"put": etag, "get": "app.localhost", "missing": "404"}, allowed
assert foreign == blocked, foreign
assert s3.head_object(Bucket="web", Key="page")["ETag"] == etag
assert redirected["key"] == "in/grün; 1.txt", redirected
assert s3.get_object(Bucket="web", Key=redirected["key"])["Body"].read() == b"\r\n--" * 50_000
