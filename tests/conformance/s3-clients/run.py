"""Runs real S3 clients as an ordinary user against three datanodes, first over HTTPS and then over HTTP.

usage: scripts/s3-clients.sh OZONE [CLIENT...]

A failed run keeps the logs of the cluster and the files of the clients.
"""

import secrets
import shutil
import subprocess
import sys
import tempfile
import time
import traceback
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from clients import CLIENTS
from cluster import Cluster
from mount import MOUNTPOINT
from scenario import Gateway, Scenario


def issue_certificate(certificate, key):
    command = "openssl req -x509 -nodes -days 90 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=gateway".split()
    # pgBackRest 2.45 compares even an address with the DNS names.
    command += ["-addext", "subjectAltName=IP:127.0.0.1,DNS:127.0.0.1", "-out", certificate, "-keyout", key]
    subprocess.run(command, check=True, capture_output=True)


def passes(name, cluster, gateway, work):
    started = time.monotonic()
    try:
        CLIENTS[name](Scenario(cluster, gateway, f"of-{name}", work / name))
    except Exception:
        print(f"FAILED {name} over {gateway.scheme}\n{traceback.format_exc()}", flush=True)
        return False
    print(f"passed {name} over {gateway.scheme} in {time.monotonic() - started:.0f} s", flush=True)
    return True


def all_pass(binary, scheme, names):
    work = Path(tempfile.mkdtemp(prefix="s3-clients-"))
    work.chmod(0o711)  # PostgreSQL can run as another user.
    certificate, key = work / "certificate.pem", work / "key.pem"
    issue_certificate(certificate, key)
    properties = {"ozone.acl.enabled": "true"}
    if scheme == "https":
        properties["ozone.web.tls.enabled"] = "true"
        properties["ozone.web.tls.certificate.file"] = certificate
        properties["ozone.web.tls.key.file"] = key
    (work / MOUNTPOINT).mkdir()
    cluster = Cluster(binary, work, properties, ["--mount", work / MOUNTPOINT] if "mount" in names else [])
    try:
        gateway = Gateway(scheme, "127.0.0.1", cluster.s3_port(), str(certificate), "alice", "alice", secrets.token_hex())
        cluster.ozone("s3", "setsecret", "--user", gateway.user, "--secret", gateway.secret)
        results = [passes(name, cluster, gateway, work) for name in names]
        cluster.ozone("admin", "fsck", "--deep", "--settle", "60s")
    finally:
        cluster.stop()
    if not all(results) or " panicked at " in cluster.output.read_text():
        print(f"s3-clients: failed: see {work}", flush=True)
        return False
    shutil.rmtree(work)
    return True


def main(binary, names):
    # Clients sign and frame a body differently in each scheme. pgBackRest needs TLS.
    runs = {"https": names, "http": [name for name in names if name != "pgbackrest"]}
    results = [all_pass(binary, scheme, clients) for scheme, clients in runs.items() if clients]
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    if len(sys.argv) < 2 or set(sys.argv[2:]) - set(CLIENTS):
        sys.exit(f"{__doc__}Clients: {', '.join(CLIENTS)}")
    main(sys.argv[1], sys.argv[2:] or list(CLIENTS))
