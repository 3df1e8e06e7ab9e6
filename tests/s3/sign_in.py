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
from sign_in_common import AUDIENCE, DIR, audit, become, eventually, fails, forwarder, openssl, ozone, rule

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
    # The container endpoint answers in JSON, so its reply has no code in XML.
    expired = send("GET", "/_sts/loader", {"Authorization": issuer.token(exp=now - 120)})
    assert (expired.status, json.loads(expired.text)["Code"]) == (400, "InvalidIdentityToken")
    assert_refused(expired, "", "has expired")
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
    identity = {"RoleArn": "arn:aws:iam::000000000000:role/loader", "RoleSessionName": "run", "WebIdentityToken": token}
    reply = sts.assume_role_with_web_identity(**identity)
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
    foreign = exchange(token, RoleArn="arn:aws:iam::123456789012:role/loader")
    assert_refused(foreign, "AccessDenied", "belongs to the cluster")
    write(sign_in(token, RoleArn=re.search("arn:aws:iam::[^:]+:role/", foreign.text)[0] + "loader"))
    assert_refused(exchange(token, RoleArn="x:role/loader"), "ValidationError", "RoleArn must be", ["S3GAudit"])
    began = time.time()
    shortest = sts.assume_role_with_web_identity(**identity, DurationSeconds=900)
    assert shortest["Credentials"]["Expiration"].timestamp() >= began + 900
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

    # The gateway has just cached the key.
    write(s3_with(keys[0]))
    ozone("role disable loader")
    ozone("role enable loader")
    assert is_denied(s3_with(keys[0]))
    keys.append(key_of(exchange(token)))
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
    rule("corp sub=xd --user service")
    assert is_denied(sign_in(token("xd", None, "xd"), "self")), "the groups of xb must not pass to xd"

    # A claim has given this user to another subject.
    second = rule("corp sub=xc --user person8@corp")
    for sharing in (token("xc", sub="xc"), token("xc", None, "xc"), token("person8")):
        assert_refused(exchange(sharing, "self"), "AccessDenied", "would get its groups")
    assert is_denied(sign_in(token("xc", [], "xc"), "self"))
    assert_refused(exchange(token("xc", sub="xc"), "self"), "AccessDenied", "would get its groups")
    ozone(f"issuer unmap corp {second}")
    rule("corp sub=id-person8 --user person8@corp")
    write(sign_in(token("person8"), "self"))
    Issuer().add("partner")
    rule("partner sub=id-person8 --user person8@corp")
    assert_refused(exchange(token("person8"), "self"), "AccessDenied", "would get its groups")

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


def lasting(user):
    """Returns a client with a permanent key."""
    return s3_with(re.findall(r"=(\S+)", ozone(f"s3 createkey -u {user}")))


def with_contractors(options=""):
    """The group `team` may use `data`, and `contractors` may not use `books`."""
    issuer = Issuer().add(options=f"--user-claim preferred_username {options}")
    ozone("group add team --bucket data")
    ozone("group add contractors")
    denial = {"Effect": "Deny", "Action": "s3:*", "Resource": "arn:aws:s3:::books/*"}
    (DIR / "denial.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [denial]}))
    ozone(f"policy set no-books {DIR / 'denial.json'}")
    ozone("policy attach no-books --group contractors")
    rule("corp groups=analysts --group team")
    rule("corp groups=contractors --group contractors")
    return issuer


def claims():
    issuer, began = with_contractors(), int(time.time())
    ozone("group add all --bucket books")
    rule("corp sub=id-* --group all")

    def token(name, groups, age=0, **others):
        return issuer.token(**{"sub": f"id-{name}", "preferred_username": name, "groups": groups, "iat": began - age} | others)

    # Neither an older token nor one without the claim changes the groups.
    first = token("ann", ["analysts"], 300)
    ann, key = sign_in(first, "self"), lasting("ann@corp")
    write(key, "books")
    sign_in(token("ann", ["analysts", "contractors"], 200), "self")
    for other in (first, token("ann", None, 100)):
        assert is_denied(sign_in(other, "self"), "books") and is_denied(ann, "books")
        write(ann)
    ozone("user disable ann@corp")
    ozone("user enable ann@corp")
    ozone("group join all ann@corp")
    assert is_denied(key) and is_denied(key, "books")
    sign_in(token("ann", []), "self")
    write(key, "books")

    old = token("bo", ["analysts"], 100)
    bo = sign_in(old, "self")
    write(bo)
    assert "gives the group again" in ozone("group leave team bo@corp")
    assert is_denied(bo) and is_denied(sign_in(old, "self"))
    fails("group leave team bo@corp", "is not in the group")
    eventually(lambda: write(sign_in(token("bo", ["analysts"], iat=int(time.time())), "self")))

    ozone("user add cy --bucket cys --no-certificate")
    rule("corp email=cy@example.org --user cy")
    for verified in (None, False):
        assert is_denied(sign_in(token("eve", [], email="cy@example.org", email_verified=verified), "self"), "cys")
    write(sign_in(issuer.token(sub="cy", email="cy@example.org", email_verified=True), "self"), "cys")

    ozone("group add operators")
    ozone("config set ozone.administrators.groups=operators --force")
    rule("corp groups=operators --group operators")
    write(sign_in(token("di", ["operators"]), "self"), "cys")
    key = lasting("di@corp")
    ozone("user disable di@corp")
    assert is_denied(key, "cys")
    ozone("user enable di@corp")
    assert is_denied(key, "cys")

    # These people have only ever asked for a role.
    ozone("role add loader --bucket loads")
    rule("corp groups=loaders --role loader")
    ed = sign_in(token("ed", ["loaders"]))
    write(ed, "loads")
    for name in ("ed", "fay"):
        ozone(f"user disable {name}@corp")
        assert_refused(exchange(token(name, ["loaders"])), "AccessDenied", "disabled")
    assert is_denied(ed, "loads")
    assert_refused(exchange(token("renamed", ["loaders"], sub="id-ed")), "AccessDenied", "disabled")
    ozone("user enable fay@corp")
    write(sign_in(token("fay", ["analysts"]), "self"))


def expiry():
    issuer = with_contractors("--max-lifetime 10s")
    ozone("group add all --bucket books")
    token = issuer.token(preferred_username="ann", groups=["analysts", "contractors"])
    expired, key = sign_in(token, "self"), lasting("ann@corp")
    ozone("group join all ann@corp")

    def has_lapsed():
        assert is_denied(key) and "ann@corp" not in ozone("group show contractors")

    eventually(has_lapsed)
    assert is_denied(key, "books"), "the Deny must outlast its group"
    refused(400, "ExpiredToken", write, s3=expired)
    issuer.add(options="--user-claim preferred_username")
    sign_in(token, "self")
    write(key)
    # That sign-in has removed the row.
    eventually(lambda: refused(403, "InvalidAccessKeyId", write, s3=expired))
    ozone("group leave contractors ann@corp")
    write(key, "books")

    # A token without the claim `groups` prolongs only the group that it confirms.
    ozone("group add clerks --bucket desks")
    rule("corp sub=id-bo --group clerks")
    issuer.add(options="--user-claim preferred_username --max-lifetime 10s")
    sign_in(issuer.token(sub="id-bo", preferred_username="bo", groups=["analysts"]), "self")
    issuer.add(options="--user-claim preferred_username")
    bo = sign_in(issuer.token(sub="id-bo", preferred_username="bo"), "self")

    def has_left_team():
        assert is_denied(bo)

    eventually(has_left_team)
    write(bo, "desks")


def flood():
    issuer, _ = with_role()
    token = issuer.token()

    def narrowed(n):
        statement = {"Effect": "Allow", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::data/{n}"}
        return {"Policy": json.dumps({"Version": "2012-10-17", "Statement": [statement]})}

    # The count begins anew once in each hour.
    replies = (exchange(token, **narrowed(n)) for n in range(2001))
    assert_refused(next(it for it in replies if it.status != 200), "AccessDenied", "too many keys")
    write(sign_in(token))
    key_of(exchange(issuer.token(sub="job2"), **narrowed(0)))


def before_restore():
    def backups():
        listed = [it for it in json.loads(ozone("admin backup list --json")) if it["service"] == "om"]
        return sorted(listed, key=lambda it: it["index"])

    ozone("admin backup create")
    enabled = backups()[-1]["index"]
    ozone("user disable gone")

    def follows_the_user():
        assert backups()[-1]["index"] > enabled

    eventually(follows_the_user)

    issuer, number = with_role()
    ozone("role add auditor --bucket books")
    rule("corp sub=job --role auditor")
    keys = [key_of(exchange(issuer.token(), role)) for role in ("loader", "auditor")]
    ozone("admin backup create")
    older = backups()[-1]
    keys.append(key_of(exchange(issuer.token(sub="job2"))))
    ozone(f"issuer unmap corp {number}")
    # The number of a rule is its index in the log.
    marker = rule("corp sub=marker --role auditor")
    ozone(f"issuer unmap corp {marker}")

    def is_replaced():
        assert backups()[-1]["index"] > int(marker)

    eventually(is_replaced)
    (DIR / "before.json").write_text(json.dumps([issuer.url, keys]))
    (DIR / "older").write_text(older["id"])


def after_restore(is_newest):
    url, (loader, auditor, later) = json.loads((DIR / "before.json").read_text())
    eventually(lambda: write(s3_with(auditor), "books"))
    assert re.search(r"gone +disabled", ozone("user list"))
    assert is_denied(s3_with(later))
    assert is_denied(s3_with(loader)) == is_newest
    assert ("loader" not in ozone("issuer list")) == is_newest
    assert exchange(Issuer(url).token()).status == (403 if is_newest else 200)


def after_newest_restore():
    after_restore(True)


def after_older_restore():
    after_restore(False)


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

    # An issuer that starts may publish no key yet.
    current, issuer.keys = issuer.token(), []
    eventually(lambda: assert_refused(exchange(old), "IDPCommunicationError", "does not answer now", []))
    write(sign_in(current))
    issuer.keys = [Key("replaced")]
    issuer.keys[0].jwk["kid"] = "second"
    eventually(lambda: write(sign_in(issuer.token(kid="second"))))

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


def rules_of_games():
    Issuer().add()
    ozone("role add job")
    become("games")
    fails("issuer map corp sub=x --user root", "only root may")
    rule("corp sub=x --role job")


def token_of_job():
    """Writes a token for the role `job`, whose issuer is gone afterwards."""
    issuer = Issuer().add()
    rule("corp sub=job --role job")
    (DIR / "token").write_text(issuer.token())


def during_outage():
    url, key = json.loads((DIR / "before.json").read_text())
    issuer = Issuer(url)
    write(s3_with(key))
    assert_refused(exchange(issuer.token(Key("third"))), "IDPCommunicationError", "does not answer now")
    write(sign_in(issuer.token(Key("second"), sub="job2")))


globals()[sys.argv[4]]()
