"""Tools upload files, the mount changes them, and the tools download them again.

Each file has a twin that a PUT gives the same content. Some tools compare only sizes, and miss both changes.
"""

import os
import shutil

from scenario import MIB, equal, moment

MOUNTPOINT = "mountpoint"
LAYOUTS = ["fso", "obs"]


def edit(path):
    with path.open("r+b") as file:
        file.write(b"changed")


def append(path):
    with path.open("ab") as file:
        file.write(b"more")


def overwrite(path):
    path.write_bytes(os.urandom(path.stat().st_size))


def prepare(path):
    """Returns another file of the same size and time."""
    other = path.with_name("prepared")
    other.write_bytes(os.urandom(path.stat().st_size))
    shutil.copystat(path, other)
    return other


def move(path):
    prepare(path).rename(path)


def copy(path):
    other = prepare(path)
    shutil.copy2(other, path)
    other.unlink()


CHANGES = {change.__name__: (change, 20_000) for change in [edit, append, overwrite, move, copy]}
CHANGES["parts"] = (append, 5 * MIB + 1)


def tools(it):
    """Returns the command of each tool, and its prefix of buckets."""
    gateway = it.gateway
    it.env |= {
        "MC_HOST_ozone": gateway.url.replace("//", f"//{gateway.access_key}:{gateway.secret}@"),
        "RCLONE_S3_PROVIDER": "Other",
        "RCLONE_S3_ENV_AUTH": "true",
        "RCLONE_S3_ENDPOINT": gateway.url,
    }
    host = f"{gateway.host}:{gateway.port}"
    (it.dir / ".s3cfg").write_text(f"""[default]
access_key = {gateway.access_key}
secret_key = {gateway.secret}
host_base = {host}
host_bucket = {host}
use_https = {gateway.scheme == "https"}
ca_certs_file = {gateway.certificate}
""")
    return [
        (["rclone", "sync", "--s3-upload-cutoff=5M"], ":s3:"),
        (["mc", "mirror", "-a", "--overwrite"], "ozone/"),
        (["s3cmd", "sync", "--multipart-chunk-size-mb=5"], "s3://"),
        (["aws", "--endpoint-url", gateway.url, "--ca-bundle", gateway.certificate, "s3", "sync"], "s3://"),
    ]


def missed_changes(it, bucket, command, scheme):
    tool = command[0]
    remote, backup = f"{scheme}{bucket}/{tool}/", f"{bucket}-{tool}"
    files = {f"{way}/{name}": os.urandom(size) for way in ["mount", "put"] for name, (_, size) in CHANGES.items()}

    def download(directory):
        (it.dir / directory).mkdir(exist_ok=True)
        it.run(*command, remote, f"{directory}/")
        return it.files(directory)

    it.set_files("source", files)
    it.run(*command, "source/", remote)
    equal(download(backup), files)
    moment()
    for name, (change, _) in CHANGES.items():
        path = it.dir.parent / MOUNTPOINT / "s3v" / bucket / tool / "mount" / name
        change(path)
        files[f"mount/{name}"] = files[f"put/{name}"] = path.read_bytes()
        it.s3.put_object(Bucket=bucket, Key=f"{tool}/put/{name}", Body=files[f"put/{name}"])
    equal(download(f"{backup}-fresh"), files)
    right = {key for key, content in download(backup).items() if content == files[key]}
    assert "put/append" in right, f"{tool} has updated nothing"
    return {name for name in CHANGES if f"put/{name}" in right and f"mount/{name}" not in right}


def mount(it):
    missed = {}
    for layout in LAYOUTS:
        bucket = f"{it.bucket}-{layout}"
        it.cluster.ozone("sh", "bucket", "create", "--layout", layout, "--user", it.gateway.user, f"s3v/{bucket}")
        for command, scheme in tools(it):
            if names := missed_changes(it, bucket, command, scheme):
                missed[command[0], layout] = names
    equal(missed, {})
