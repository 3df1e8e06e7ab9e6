"""mc, rclone and s5cmd."""

import json
import os

from scenario import MIB, equal, moment, two_generations


def mc(it):
    gateway, remote = it.gateway, f"ozone/{it.bucket}"
    it.env["MC_HOST_ozone"] = gateway.url.replace("//", f"//{gateway.access_key}:{gateway.secret}@")
    it.run("mc", "version", "enable", remote)
    old, new = two_generations()
    it.set_files("source", old)
    os.chmod(it.dir / "source/data", 0o640)
    os.utime(it.dir / "source/data", (10**9, 10**9))

    it.run("mc", "mirror", "-a", "source", f"{remote}/tree")
    equal(it.objects("tree/"), old)
    it.run("mc", "mirror", "-a", f"{remote}/tree", "copy")
    equal(it.files("copy"), old)
    copied = (it.dir / "copy/data").stat()
    equal((copied.st_mode & 0o777, copied.st_mtime), (0o640, 10**9))

    before = moment().isoformat()
    it.set_files("source", new)
    it.run("mc", "mirror", "-a", "--overwrite", "--remove", "source", f"{remote}/tree")
    equal(it.objects("tree/"), new)
    for time, files in [(before, old), (moment().isoformat(), new)]:
        lines = it.run("mc", "ls", "--json", "--recursive", "--rewind", time, f"{remote}/tree/").splitlines()
        sizes = {entry["key"]: entry["size"] for entry in map(json.loads, lines) if not entry.get("isDeleteMarker")}
        equal(sizes, {name: len(content) for name, content in files.items()})
    it.run("mc", "cp", "--recursive", "--rewind", before, f"{remote}/tree/", "past/")
    equal(it.files("past"), old)

    piped = {"line": b"x\n", "empty": b"", "parts": os.urandom(6 * MIB)}
    for name, options in [("line", []), ("empty", []), ("parts", ["--part-size=5MiB"])]:
        it.run("mc", "pipe", *options, f"{remote}/piped/{name}", input=piped[name])
    equal(it.objects("piped/"), piped)
    equal(it.head("piped/parts")["ETag"][-3:], '-2"')


def rclone(it):
    remote = f":s3:{it.bucket}/tree"
    it.env |= {"RCLONE_S3_PROVIDER": "Other", "RCLONE_S3_ENV_AUTH": "true", "RCLONE_S3_ENDPOINT": it.gateway.url}
    it.enable_versioning()
    it.encrypt_by_default()  # rclone compares each ETag with the MD5 of the plain text.
    old, new = two_generations()
    history = []
    for files in [old, new, {}]:
        it.set_files("source", files)
        it.run("rclone", "sync", "source", remote)
        equal(it.objects("tree/"), files)
        history.append((moment().isoformat(), files))
    equal(len(it.versions()), len(old.items() | new.items()))

    for time, files in history:
        for page in [1, 1000]:
            it.set_files("past", {})
            it.run("rclone", "copy", f"--s3-version-at={time}", f"--s3-list-chunk={page}", remote, "past")
            equal(it.files("past"), files)

    # rclone names versions by their times, which must differ even within a burst.
    burst = [bytes([number]) for number in range(10)]
    for content in burst:
        it.put("burst/key", content)
    it.run("rclone", "copy", "--s3-versions", f":s3:{it.bucket}/burst", "burst")
    equal([content for _, content in sorted(it.files("burst").items())], burst[-1:] + burst[:-1])

    it.run("rclone", "backend", "cleanup-hidden", f":s3:{it.bucket}")
    equal((len(it.versions()), it.markers(), it.objects()), (1, [], {"burst/key": burst[-1]}))


def s5cmd(it):
    remote = f"s3://{it.bucket}"
    it.env["S3_ENDPOINT_URL"] = it.gateway.url
    old, new = two_generations()
    old["parts"] = os.urandom(6 * MIB)
    it.set_files("source", old)
    it.run("s5cmd", "cp", "--part-size=5", "source/", f"{remote}/tree/")
    it.run("s5cmd", "cp", f"{remote}/tree/*", f"{remote}/copy/")
    it.run("s5cmd", "cp", "--part-size=5", f"{remote}/copy/*", "copy/")
    equal(it.files("copy"), old)
    it.run("s5cmd", "rm", "--all-versions", f"{remote}/copy/*")
    equal((it.objects("copy/"), it.objects("tree/")), ({}, old))

    it.run("s5cmd", "bucket-version", "--set", "Enabled", remote)
    it.set_files("source", new)
    it.run("s5cmd", "sync", "--delete", "source/", f"{remote}/tree/")
    equal(it.objects("tree/"), new)
    equal([marker["Key"] for marker in it.markers()], ["tree/data.csv", "tree/parts"])
    equal(it.run("s5cmd", "cat", "--version-id=null", f"{remote}/tree/data").encode(), old["data"])
    it.run("s5cmd", "rm", "--all-versions", f"{remote}/*")
    equal(it.versions() + it.markers(), [])
