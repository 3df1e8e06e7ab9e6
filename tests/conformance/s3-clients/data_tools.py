"""s3fs and DVC, both aware of versions."""

import os
import shutil

from s3fs import S3FileSystem
from scenario import MIB, equal, two_generations


def s3fs(it):
    fs = S3FileSystem(version_aware=True, use_listings_cache=False, client_kwargs=it.gateway.client_options)
    path = f"{it.bucket}/dir/file"
    first, second, third = b"before versioning", os.urandom(6 * MIB), b"third"
    fs.pipe(path, first)
    equal(fs.ls(f"{it.bucket}/dir"), [path])

    it.enable_versioning()
    with fs.open(path, "wb", block_size=5 * MIB) as writer:
        writer.write(second)
    with fs.open(path, cache_type="none") as reader:
        start = reader.read(10)
        latest = it.put("dir/file", third)["VersionId"]
        equal(start + reader.read(), second)
    equal(fs.cat(path), third)

    contents = {latest: third, writer.version_id: second, "null": first}
    equal([version["VersionId"] for version in fs.object_version_info(path)], list(contents))
    fs.rm(path)
    equal(it.objects(), {})
    equal({version: fs.cat_file(f"{path}?versionId={version}") for version in contents}, contents)
    fs.cp_file(f"{path}?versionId=null", path)
    equal(it.objects(), {"dir/file": first})


def dvc(it):
    it.env |= {"DVC_NO_ANALYTICS": "1", "DVC_SITE_CACHE_DIR": str(it.dir / "site"), "AWS_CA_BUNDLE": it.gateway.certificate}
    it.enable_versioning()
    it.run("dvc", "init", "--no-scm")
    (it.dir / ".dvc/config").write_text(f"""
[core]
no_scm = true
check_update = false
remote = ozone
['remote "ozone"']
url = s3://{it.bucket}/project
version_aware = true
""")
    pointer, history = it.dir / "tree.dvc", []
    for files in two_generations():
        it.set_files("tree", files)
        it.run("dvc", "add", "tree")
        it.run("dvc", "push")
        stored = it.objects("project/tree/")
        equal({name: stored.get(name) for name in files}, files)
        equal(pointer.read_text().count("version_id:"), len(files))
        history.append((pointer.read_text(), files))

    it.put("project/tree/data", b"of another writer")
    it.s3.delete_object(Bucket=it.bucket, Key="project/tree/data.zip")
    for text, files in history:
        for local in ["tree", ".dvc/cache", "site"]:
            shutil.rmtree(it.dir / local)
        pointer.write_text(text)
        it.run("dvc", "pull")
        equal(it.files("tree"), files)
