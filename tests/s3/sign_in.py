"""The exchange of tokens that OpenSSL signs. The last argument names the step."""

import base64
import hmac
import http.server
import json
import os
import re
import sys
import threading
import time
import urllib.error
import urllib.request
from urllib.parse import urlencode

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

from common import refused, send
from sign_in_common import AUDIENCE, DIR, audit, eventually, fails, forwarder, openssl, ozone, rule

ENDPOINT = os.environ["S3_ENDPOINT"]
GENERATION = {"RSA": "RSA", "EC": "EC -pkeyopt ec_paramgen_curve:P-256", "OKP": "ED25519"}


def b64(data):
    data = data if isinstance(data, bytes) else json.dumps(data).encode()
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Key:
    def __init__(self, name, kind="RSA"):
        self.name, self.file = name, DIR / f"{name}.key"
        if not self.file.exists():
            openssl(f"genpkey -algorithm {GENERATION[kind]} -out {self.file}")
        self.der = openssl(f"pkey -in {self.file} -pubout -outform DER")
        self.jwk = {"kty": kind, "kid": name} | {
            "RSA": {"n": b64(self.der[-261:-5]), "e": "AQAB"},
            "EC": {"crv": "P-256", "x": b64(self.der[-64:-32]), "y": b64(self.der[-32:])},
            "OKP": {"crv": "Ed25519", "x": b64(self.der[-32:])},
        }[kind]

    def sign(self, algorithm, text):
        if algorithm == "none":
            return b""
        if algorithm == "HS256":
            return hmac.digest(self.der, text, "sha256")
        if algorithm == "EdDSA":
            (DIR / "message").write_bytes(text)
            return openssl(f"pkeyutl -sign -rawin -inkey {self.file} -in {DIR / 'message'}")
        padding = "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest" if algorithm[0] == "P" else ""
        signature = openssl(f"dgst -sha{algorithm[2:]} {padding} -sign {self.file}", text)
        if algorithm != "ES256":
            return signature
        r, s = signature[4 : 4 + signature[3]], signature[6 + signature[3] :]
        return b"".join(int.from_bytes(it, "big").to_bytes(32, "big") for it in (r, s))


class Issuer:
    """Serves the discovery of `keys`, unless it has the `url` of an issuer that is down."""

    def __init__(self, url=None):
        self.keys, self.url, self.calls = [Key("first")], url, 0
        issuer = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                issuer.calls += 1
                document = {"issuer": issuer.url, "jwks_uri": f"{issuer.url}/keys"}
                self.send_response(200)
                self.end_headers()
                self.wfile.write(json.dumps(issuer.published() if self.path == "/keys" else document).encode())

            def log_message(self, *_):
                pass

        if not url:
            server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
            self.url = f"http://127.0.0.1:{server.server_port}"
            threading.Thread(target=server.serve_forever, daemon=True).start()

    def published(self):
        return {"keys": [key.jwk for key in self.keys]}

    def add(self, name="corp", options=""):
        ozone(f"issuer add {name} {self.url} --audience {AUDIENCE} {options}")
        return self

    def token(self, key=None, alg="RS256", kid=None, **claims):
        """A claim with the value `None` is left out."""
        key = key or self.keys[0]
        claims = {"iss": self.url, "aud": AUDIENCE, "sub": "job", "iat": int(time.time()), "exp": int(time.time()) + 3600} | claims
        claims = {name: value for name, value in claims.items() if value is not None}
        text = f"{b64({'alg': alg, 'kid': kid or key.name})}.{b64(claims)}"
        return f"{text}.{b64(key.sign(alg, text.encode()))}"


def fields(token, role, **others):
    return {"Action": "AssumeRoleWithWebIdentity", "WebIdentityToken": token, "RoleArn": f"arn:aws:iam:::role/{role}"} | others


def exchange(token, role="loader", **others):
    form = {"Content-Type": "application/x-www-form-urlencoded"}
    return send("POST", "/", form, urlencode(fields(token, role, **others)).encode())


def key_of(response):
    assert response.status == 200, response.text
    return [re.search(f"<{name}>([^<]*)", response.text)[1] for name in ("AccessKeyId", "SecretAccessKey", "SessionToken")]


def s3_with(key):
    names = ("aws_access_key_id", "aws_secret_access_key", "aws_session_token")
    config = Config(retries={"total_max_attempts": 1})
    return boto3.client("s3", endpoint_url=ENDPOINT, config=config, **dict(zip(names, key)))


def sign_in(token, role="loader", **others):
    return s3_with(key_of(exchange(token, role, **others)))


def write(s3, bucket="data"):
    s3.put_object(Bucket=bucket, Key="file", Body=b"text")


def is_denied(s3, bucket="data"):
    try:
        write(s3, bucket)
    except ClientError as error:
        return error.response["ResponseMetadata"]["HTTPStatusCode"] == 403
    return False


def assert_refused(response, code, reason, loggers=("S3GAudit", "OMAudit")):
    assert response.outcome[1] == code and reason in response.text, (reason, response.text)

    def is_audited(logger):
        lines = [it for it in audit(logger) if it["params"].get("requestId") == response.headers["x-amz-request-id"]]
        assert any(reason in it.get("error", "") for it in lines), (reason, logger, lines)

    for logger in loggers:
        eventually(lambda: is_audited(logger))


def with_role():
    issuer = Issuer().add()
    ozone("role add loader --bucket data")
    return issuer, rule("corp sub=job* --role loader")


def tokens():
    issuer, _ = with_role()
    issuer.keys += [Key("curve", "EC"), Key("edwards", "OKP"), Key("strict")]
    rsa, curve, edwards, strict = issuer.keys
    strict.jwk["alg"] = "RS256"
    issuer.add()
    for key, alg in [(rsa, "RS256"), (rsa, "RS512"), (rsa, "PS256"), (curve, "ES256"), (edwards, "EdDSA"), (strict, "RS256")]:
        write(sign_in(issuer.token(key, alg)))
    good = issuer.token(aud=["other", AUDIENCE])
    write(sign_in(good + "\n"))

    other = Issuer()
    other.keys = [Key("foreign")]
    other.add("other")
    now, (header, _, signature) = int(time.time()), good.split(".")
    for token, reason in [
        (issuer.token(iss=issuer.url + "/"), "unknown issuer"),
        (issuer.token(iss=other.url), "has not published the key"),
        (issuer.token(iss=[issuer.url]), "lacks the claim iss"),
        (issuer.token(aud="other"), "wrong audience"),
        (issuer.token(aud=[]), "wrong audience"),
        (issuer.token(aud=None), "aud"),
        (issuer.token(alg="none"), "wrong algorithm"),
        (issuer.token(alg="HS256"), "wrong algorithm"),
        (issuer.token(strict, "PS256"), "wrong algorithm"),
        (issuer.token(curve, "ES256", kid="first"), "wrong algorithm"),
        (issuer.token(other.keys[0], kid="first"), "wrong signature"),
        (issuer.token(Key("curve2", "EC"), "ES256", kid="curve"), "wrong signature"),
        (issuer.token(Key("edwards2", "OKP"), "EdDSA", kid="edwards"), "wrong signature"),
        (f"{header}.{issuer.token(sub='job2').split('.')[1]}.{signature}", "wrong signature"),
        (good.rpartition(".")[0] + ".", "wrong signature"),
        (issuer.token(exp=now - 120), "has expired"),
        (issuer.token(exp=None), "exp"),
        (issuer.token(exp=str(now + 600)), "exp"),
        (issuer.token(nbf=now + 600), "not valid yet"),
        (issuer.token(nbf=str(now + 600)), "nbf"),
        (issuer.token(iat=now + 600), "not valid yet"),
        (issuer.token(sub=""), "claim sub"),
        ("nonsense", "malformed"),
    ]:
        assert_refused(exchange(token), "InvalidIdentityToken", reason)
    assert_refused(exchange(other.token()), "AccessDenied", "no rule gives it the role")
    assert_refused(exchange(good, **{"PolicyArns.member.1.arn": "x"}), "ValidationError", "not supported", ["S3GAudit"])
    assert_refused(exchange(good, DurationSeconds=1), "ValidationError", "DurationSeconds", ["S3GAudit"])
    assert_refused(exchange(good, ""), "ValidationError", "the role is empty", ["S3GAudit"])
    signed_in = [it["params"]["signedIn"] for it in audit("OMAudit") if "signedIn" in it["params"]]
    assert {(it["issuer"], it["subject"], it["user"]) for it in signed_in} == {("corp", "job", "loader")}


def container(url, token):
    try:
        with urllib.request.urlopen(urllib.request.Request(url, headers={"Authorization": token})) as response:
            return json.load(response)
    except urllib.error.HTTPError as error:
        return json.load(error)


def roles():
    issuer, number = with_role()
    ozone("role add auditor --bucket books")
    token = issuer.token()
    sts, began = boto3.client("sts", endpoint_url=ENDPOINT), time.time()
    reply = sts.assume_role_with_web_identity(RoleArn="arn:aws:iam::1:role/loader", RoleSessionName="run", WebIdentityToken=token)
    assert reply["SubjectFromWebIdentityToken"] == "job"
    assert began + 3600 <= reply["Credentials"]["Expiration"].timestamp() <= time.time() + 3661
    keys = [[reply["Credentials"][it] for it in ("AccessKeyId", "SecretAccessKey", "SessionToken")]]
    keys.append(key_of(send("POST", "/?" + urlencode(fields(token, "loader", DurationSeconds=7200)))))
    with forwarder(ENDPOINT) as local:
        for url in (f"{ENDPOINT}/_sts", local):
            found = container(f"{url}/loader", token)
            assert re.fullmatch(r"[-0-9]{10}T[:0-9]{8}Z", found["Expiration"]), found
            keys.append([found[it] for it in ("AccessKeyId", "SecretAccessKey", "Token")])
            assert "no rule gives it the role" in container(f"{url}/auditor", token)["Message"]
    for key in keys:
        write(s3_with(key))
        assert is_denied(s3_with(key), "books")
    refused(400, "InvalidToken", write, s3=s3_with(keys[0][:2]))
    assert len({key_of(exchange(token))[0] for _ in range(20)}) < 10, "a loop must share its keys"
    assert token.rpartition(".")[2] not in json.dumps(audit("S3GAudit") + audit("OMAudit"))

    reading = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}]}
    narrow = sign_in(token, Policy=json.dumps(reading))
    assert narrow.get_object(Bucket="data", Key="file")["Body"].read() == b"text" and is_denied(narrow)
    assert_refused(exchange(token, Policy="{"), "MalformedPolicyDocument", "")
    assert_refused(exchange(issuer.token(sub="other")), "AccessDenied", "no rule gives it the role")
    assert_refused(exchange(token, "root"), "AccessDenied", "no rule gives it the role")
    assert_refused(exchange(token, "self"), "AccessDenied", "no rule gives it a user")

    ozone("role disable loader")
    assert all(is_denied(s3_with(key)) for key in keys)
    assert_refused(exchange(token), "AccessDenied", "disabled")
    ozone("role enable loader")
    s3 = sign_in(token)
    write(s3)
    assert is_denied(s3_with(keys[0]))

    fails("role remove loader", f"ozone issuer unmap corp {number}")
    ozone(f"issuer unmap corp {number}")
    assert is_denied(s3)
    rule("corp sub=job --role loader")
    assert is_denied(s3)
    s3 = sign_in(token)
    write(s3)
    ozone("issuer remove corp")
    assert is_denied(s3)
    assert_refused(exchange(token), "InvalidIdentityToken", "unknown issuer")


def people():
    issuer = Issuer().add(options="--user-claim preferred_username")
    ozone("group add team --bucket data")
    number = rule("corp groups=analysts --group team")

    def token(name, groups=("staff", "analysts"), sub=None, **claims):
        return issuer.token(sub=sub or f"id-{name}", preferred_username=name, groups=groups, **claims)

    team = [sign_in(token(f"person{n}"), "self") for n in range(20)]
    for n, s3 in enumerate(team):
        s3.put_object(Bucket="data", Key=str(n), Body=b"%d" % n)
    for n, s3 in enumerate(reversed(team)):
        assert s3.get_object(Bucket="data", Key=str(n))["Body"].read() == b"%d" % n
    assert "person7@corp" in ozone("user list")
    assert_refused(exchange(token("guest", ["staff"]), "self"), "AccessDenied", "no rule gives it a user or a group")
    assert "guest" not in ozone("user list")

    ozone("group add others --bucket books")
    assert is_denied(sign_in(token("root"), "self"), "books")
    ozone("user add ann@corp --bucket anns --no-certificate")
    ozone("s3 getsecret -u bo@corp")
    for taken in (token("ann"), token("bo"), token("person0", sub="impostor")):
        assert_refused(exchange(taken, "self"), "AccessDenied", "is not that of this subject")
    assert_refused(exchange(token("a/b"), "self"), "AccessDenied", "preferred_username is missing")
    own = rule("corp sub=id-ann --user ann@corp")
    ann = sign_in(token("ann"), "self")
    write(ann, "anns")
    write(ann)
    rule("corp preferred_username=ann --user bo@corp")
    assert_refused(exchange(token("ann"), "self"), "AccessDenied", "different users")

    # The issuer has taken the group away.
    assert_refused(exchange(token("person1", ["staff"]), "self"), "AccessDenied", "no rule gives it a user or a group")
    assert is_denied(team[1])
    assert_refused(exchange(token("person1", iat=int(time.time()) - 600), "self"), "AccessDenied", "by its newest token")
    assert is_denied(team[1])
    assert_refused(exchange(token("person4", None), "self"), "AccessDenied", "no rule gives it a user or a group")

    ozone("user add service --bucket services --no-certificate")
    shared = rule("corp sub=x* --user service")
    write(sign_in(token("xa", [], "xa"), "self"), "services")
    assert_refused(exchange(token("xb", sub="xb"), "self"), "AccessDenied", "would get its groups")
    ozone(f"issuer unmap corp {shared}")
    single = rule("corp sub=xb --user service")
    write(sign_in(token("xb", sub="xb"), "self"))
    assert "service" in ozone("group show team")
    ozone(f"issuer unmap corp {single}")
    assert "service" not in ozone("group show team")

    ozone("role add loader --bucket loads")
    rule("corp groups=analysts --role loader")
    as_role = sign_in(token("person2"))
    write(as_role, "loads")
    ozone("user disable person2@corp")
    assert is_denied(team[2]) and is_denied(as_role, "loads")
    assert_refused(exchange(token("person2")), "AccessDenied", "disabled")
    assert_refused(exchange(token("person2"), "self"), "AccessDenied", "disabled")
    assert_refused(exchange(token("renamed", sub="id-person2"), "self"), "AccessDenied", "disabled")
    assert "assumed-role/person5@corp/" in exchange(token("person6", sub="id-person5"), "self").text
    ozone("user remove person3@corp")
    assert is_denied(team[3])
    assert_refused(exchange(token("person3"), "self"), "AccessDenied", "person3@corp")
    ozone("user enable person3@corp")
    write(sign_in(token("person3"), "self"))
    assert is_denied(team[3])

    write(team[4])
    fails("group remove team", f"ozone issuer unmap corp {number}")
    ozone(f"issuer unmap corp {number}")
    assert is_denied(team[4]) and is_denied(ann)
    write(ann, "anns")
    ozone(f"issuer unmap corp {own}")
    assert is_denied(ann, "anns")


def settings():
    issuer, number = with_role()
    audience = f"--audience {AUDIENCE}"
    for line, reason in [
        (f"add far http://id.example.org {audience}", "is not safe"),
        (f"add far http://127.0.0.1:1 {audience}", "cannot discover"),
        (f"add far {issuer.url}/other {audience}", "give exactly that URL"),
        (f"add twin {issuer.url} {audience}", "the issuer 'corp' has the URL"),
        (f"add corp {Issuer().url} {audience}", "the issuer 'corp' has the URL"),
        (f"add example.org {issuer.url} {audience}", "the name of an issuer"),
        (f"add corp {issuer.url}", "needs an audience"),
        (f"add corp {issuer.url} --client-id console", "authorization_endpoint"),
        (f"add corp {issuer.url} {audience} --max-lifetime 13h", "12 hours"),
        (f"add corp {issuer.url} {audience} --token-file {issuer.keys[0].file}", "has no JSON Web Token"),
        ("map corp sub=x --role absent", "ozone role add absent"),
        ("map corp sub=x --group absent", "ozone group add absent"),
        ("map corp sub=x --user loader", "the user 'loader' does not exist"),
        ("map corp sub= --role loader", "needs a condition"),
        ("map absent sub=x --role loader", "does not exist"),
        ("unmap corp 999999", "has no rule"),
    ]:
        fails(f"issuer {line}", reason)
    fails(f"forwarder {ENDPOINT} --listen 0.0.0.0:0", "unencrypted")
    fails("forwarder http://s3.example.org", "is not safe")
    assert rule("corp sub=job* --role loader") == number
    (listed,) = json.loads(ozone("issuer list --json"))
    assert listed["rules"] == [{"id": int(number), "conditions": ["sub=job*"], "kind": "role", "name": "loader"}]

    old, issuer.keys = issuer.token(), [Key("second")]
    eventually(lambda: write(sign_in(issuer.token())))
    assert_refused(exchange(old), "InvalidIdentityToken", "has not published the key")
    calls, began = issuer.calls, time.monotonic()
    for _ in range(30):
        assert exchange(old).status == 400
    assert issuer.calls - calls <= time.monotonic() - began + 2, "unknown keys must not flood the issuer"

    far = Issuer("https://kubernetes.default.svc")
    (DIR / "keys.json").write_text(json.dumps(far.published()))
    far.add("far", f"--keys {DIR / 'keys.json'} --max-lifetime 20m")
    rule("far sub=job --role loader")
    assert_refused(exchange(far.token(issuer.keys[0])), "InvalidIdentityToken", "has not published the key")
    write(sign_in(far.token()))
    expires = container(f"{ENDPOINT}/_sts/loader", far.token())["Expiration"]
    assert expires <= time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 1200))


def before_outage():
    issuer, _ = with_role()
    issuer.keys = [Key("second")]
    key = eventually(lambda: key_of(exchange(issuer.token())))
    (DIR / "before.json").write_text(json.dumps([issuer.url, key]))


def during_outage():
    url, key = json.loads((DIR / "before.json").read_text())
    issuer = Issuer(url)
    write(s3_with(key))
    assert_refused(exchange(issuer.token(Key("third"))), "IDPCommunicationError", "does not answer now")
    write(sign_in(issuer.token(Key("second"), sub="job2")))


globals()[sys.argv[4]]()
