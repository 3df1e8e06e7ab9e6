"""boto3, rclone, pyarrow and obstore exchange the tokens of a real kube-apiserver.

Each writes an object. Then its token is replaced, its key expires, and the same process must write again.
The last arguments are the URL and the certificate of a gateway with TLS, and six free ports.
"""

import contextlib
import json
import os
import ssl
import subprocess
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path

from common import client
from sign_in_common import AUDIENCE, DIR, eventually, forwarder, openssl, ozone, rule, running

TOOLS = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "ozone-tools/sign-in"
ENDPOINT, SECURE_ENDPOINT, CERTIFICATE = os.environ["S3_ENDPOINT"], *sys.argv[4:6]
TOKEN, LIFETIME, PORTS = DIR / "token", 10, sys.argv[6].split(",")

# Each defines `put`.
LIBRARIES = {
    "boto3": """
import boto3
s3 = boto3.client("s3", endpoint_url=url)
put = lambda key: s3.put_object(Bucket="data", Key=key, Body=b"text")
""",
    "pyarrow": """
from pyarrow import fs
s3 = fs.S3FileSystem(endpoint_override=url, region="us-east-1")
def put(key):
    with s3.open_output_stream("data/" + key) as file:
        file.write(b"text")
""",
    "obstore": """
from obstore.store import S3Store
store = S3Store("data", endpoint=url, client_options={"allow_http": True})
put = lambda key: store.put(key, b"text")
""",
}


def free_port():
    """Returns a port that the caller has reserved against other tests, and that the kernel gives to no connection."""
    return PORTS.pop()


def post(url, body, headers=(), context=None):
    request = urllib.request.Request(url, json.dumps(body).encode(), {"Content-Type": "application/json", **dict(headers)})
    with urllib.request.urlopen(request, context=context) as response:
        return json.load(response)


def start_kubernetes(stack):
    """Returns its URL, its certificate, and a function that makes a token of a service account, which it creates if necessary."""
    assert (TOOLS / "bin/kube-apiserver").exists(), "run scripts/setup.sh long-test"
    etcd, peer, port = f"http://127.0.0.1:{free_port()}", f"http://127.0.0.1:{free_port()}", free_port()
    url, log = f"https://127.0.0.1:{port}", stack.enter_context(open(DIR / "kubernetes.out", "w"))
    openssl(f"genpkey -algorithm RSA -out {DIR}/accounts.key")
    (DIR / "admins.csv").write_text("secret,admin,admin,system:masters\n")
    for line in (
        f"etcd --data-dir {DIR}/etcd --listen-client-urls {etcd} --advertise-client-urls {etcd} --listen-peer-urls {peer}",
        f"""kube-apiserver --etcd-servers {etcd} --bind-address 127.0.0.1 --advertise-address 127.0.0.1 --secure-port {port}
        --endpoint-reconciler-type none --cert-dir {DIR}/kubernetes --service-account-issuer {url}
        --service-account-key-file {DIR}/accounts.key --service-account-signing-key-file {DIR}/accounts.key
        --token-auth-file {DIR}/admins.csv --authorization-mode RBAC""",
    ):
        program, *arguments = line.split()
        stack.enter_context(running([TOOLS / "bin" / program, *arguments], stdout=log, stderr=log))
    certificate = DIR / "kubernetes/apiserver.crt"

    def token(account, audiences):
        access = {"Authorization": "Bearer secret"}, ssl.create_default_context(cafile=certificate)
        accounts = f"{url}/api/v1/namespaces/default/serviceaccounts"
        try:
            post(accounts, {"metadata": {"name": account}}, *access)
        except urllib.error.HTTPError as error:
            # An earlier attempt has created the account.
            if error.code != 409:
                raise
        return post(f"{accounts}/{account}/token", {"spec": {"audiences": audiences}}, *access)["status"]["token"]

    return url, certificate, token


def start_program(stack, name, variables):
    """Returns a function that writes an object by one lasting process, which has no key."""
    environment = {"HOME": str(DIR), "AWS_REGION": "us-east-1", "AWS_EC2_METADATA_DISABLED": "true", **variables}
    if name == "rclone":
        address, remote = f"127.0.0.1:{free_port()}", f":s3,provider=Other,env_auth,no_check_bucket,endpoint='{ENDPOINT}':data"
        stack.enter_context(running([TOOLS / "bin/rclone", "rcd", "--rc-no-auth", "--rc-addr", address], env=environment))
        eventually(lambda: post(f"http://{address}/rc/noop", {}))
        (DIR / "text").write_text("text")
        copy = {"srcFs": str(DIR), "srcRemote": "text", "dstFs": remote}
        return lambda key: post(f"http://{address}/operations/copyfile", copy | {"dstRemote": key})

    loop = "for key in sys.stdin:\n    put(key.strip())\n    print(flush=True)"
    script = f"import sys\nurl = {ENDPOINT!r}{LIBRARIES[name]}{loop}"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    environment["PYTHONPATH"] = str(TOOLS / "python")
    process = stack.enter_context(running([sys.executable, "-c", script], env=environment, **pipes))

    def put(key):
        print(key, file=process.stdin, flush=True)
        assert process.stdout.readline(), f"{key} has failed"

    return put


def by_sts(endpoint):
    role = "arn:aws:iam:::role/loader"
    return {"AWS_WEB_IDENTITY_TOKEN_FILE": str(TOKEN), "AWS_ROLE_ARN": role, "AWS_ENDPOINT_URL_STS": endpoint}


def by_container(url):
    return {"AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": str(TOKEN), "AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{url}/loader"}


def assert_passed(moment):
    assert time.time() > moment


with contextlib.ExitStack() as stack:
    url, authority, token = start_kubernetes(stack)
    (DIR / "discovery").write_text(eventually(lambda: token("manager", [])))
    options = f"--audience {AUDIENCE} --authority {authority} --token-file {DIR}/discovery --max-lifetime {LIFETIME}s"
    eventually(lambda: ozone(f"issuer add k8s {url} {options}"))
    ozone("role add loader --bucket data")
    first = rule("k8s sub=system:serviceaccount:default:first --role loader")
    rule("k8s /kubernetes.io/namespace=default /kubernetes.io/serviceaccount/name=second --role loader")
    TOKEN.write_text(token("first", [AUDIENCE]))

    local = stack.enter_context(forwarder(SECURE_ENDPOINT, "--authority", CERTIFICATE))
    trust = {"SSL_CERT_FILE": CERTIFICATE}
    cases = {
        "boto3-sts": by_sts(ENDPOINT),
        "rclone-sts": by_sts(ENDPOINT),
        "obstore-sts": by_sts(SECURE_ENDPOINT) | trust,
        "rclone-container": by_container(f"{SECURE_ENDPOINT}/_sts") | trust,
        "obstore-container": by_container(f"{SECURE_ENDPOINT}/_sts") | trust,
        **{f"{name}-forwarder": by_container(local) for name in ("boto3", "rclone", "pyarrow", "obstore")},
    }
    programs = {case: start_program(stack, case.partition("-")[0], variables) for case, variables in cases.items()}
    for case, put in programs.items():
        put(f"{case}/before")

    TOKEN.write_text(token("second", [AUDIENCE]))
    ozone(f"issuer unmap k8s {first}")
    expiry = time.time() + LIFETIME
    eventually(lambda: assert_passed(expiry))
    for case, put in programs.items():
        put(f"{case}/after")

stored = client().list_objects_v2(Bucket="data")["Contents"]
assert {(it["Key"], it["Size"]) for it in stored} == {(f"{case}/{when}", 4) for case in cases for when in ("before", "after")}
