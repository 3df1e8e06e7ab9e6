"""Runs one client as the calling user against an installed cluster, for `make site-test`.

usage: installed.py CLIENT CREDENTIALS MOUNTPOINT

The variables of AWS name the gateway and the key, and SSL_CERT_FILE the roots.
"""

import secrets
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from os import environ
from pathlib import Path
from urllib.parse import urlsplit

from clients import CLIENTS
from mount import MOUNTPOINT
from scenario import Gateway, Scenario


@dataclass
class InstalledCluster:
    credentials: str

    def ozone(self, *arguments):
        subprocess.run(["ozone", "--set", f"ozone.security.client.certificate.file={self.credentials}", *arguments], check=True)


def main(name, credentials, mountpoint):
    url = urlsplit(environ["AWS_ENDPOINT_URL"])
    user = [environ[it] for it in ["USER", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]]
    gateway = Gateway(url.scheme, url.hostname, str(url.port or 443), environ["SSL_CERT_FILE"], *user)
    work = Path(tempfile.mkdtemp())
    (work / MOUNTPOINT).symlink_to(mountpoint)
    CLIENTS[name](Scenario(InstalledCluster(credentials), gateway, f"of-{name}-{secrets.token_hex(3)}", work / name))


if __name__ == "__main__":
    main(*sys.argv[1:])
