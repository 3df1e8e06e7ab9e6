"""`webhdfs_clients.py HOST:PORT MOUNTED_BUCKET`: fsspec, hdfs and opendal use /vol/bucket, and agree with the mount."""

import random
import sys
import tempfile
import unittest
from pathlib import Path

import fsspec
import hdfs
import opendal

ADDRESS, MOUNT = sys.argv[1], Path(sys.argv[2])
# fsspec sends 4 MiB at a time.
DATA = random.Random(1).randbytes(5 << 20)


class Clients(unittest.TestCase):
    def test_fsspec(self):
        host, port = ADDRESS.split(":")
        fs = fsspec.filesystem("webhdfs", host=host, port=int(port), user="ann")
        path = "/vol/bucket/fsspec/a+b ü"
        with fs.open(path, "wb") as file:
            file.write(DATA)
            file.write(b"tail")
        self.assertTrue(fs.cat(path) == (MOUNT / "fsspec/a+b ü").read_bytes() == DATA + b"tail")
        self.assertEqual(fs.cat_file(path, 10, 20), DATA[10:20])
        self.assertEqual(fs.info(path)["owner"], "ann")
        self.assertEqual(fs.ukey(path)["algorithm"], "COMPOSITE-CRC32C")
        fs.mv(path, "/vol/bucket/fsspec/moved")
        self.assertEqual(fs.find("/vol/bucket/fsspec"), ["/vol/bucket/fsspec/moved"])
        fs.rm("/vol/bucket/fsspec", recursive=True)
        self.assertRaises(FileNotFoundError, fs.cat, "/vol/bucket/fsspec/moved")

    def test_hdfs(self):
        client = hdfs.InsecureClient(f"http://{ADDRESS}", user="ann", root="/vol/bucket/hdfs")
        with client.write("dir/file") as file:
            file.write(DATA)
        client.write("dir/file", b"tail", append=True)
        self.assertRaisesRegex(hdfs.HdfsError, "already exists", client.write, "dir/file", b"again")
        with tempfile.TemporaryDirectory() as local:
            client.upload("copy", client.download("dir", local))
        self.assertTrue((MOUNT / "hdfs/copy/file").read_bytes() == DATA + b"tail")
        self.assertEqual(client.list("."), ["copy", "dir"])
        self.assertEqual(client.content(".")["fileCount"], 2)
        self.assertTrue(client.delete("dir", recursive=True))
        self.assertIsNone(client.status("dir", strict=False))

    def test_opendal(self):
        store = opendal.Operator("webhdfs", endpoint=f"http://{ADDRESS}", root="/vol/bucket/opendal", atomic_write_dir="tmp/")
        store.write("dir/small", b"one")
        store.write("dir/small", b"two", append=True)
        with store.open("dir/blocks", "wb", chunk=1 << 20) as file:
            for at in range(0, len(DATA), 1 << 20):
                file.write(DATA[at : at + (1 << 20)])
        self.assertEqual(store.read("dir/small"), b"onetwo")
        self.assertTrue(store.read("dir/blocks") == (MOUNT / "opendal/dir/blocks").read_bytes() == DATA)
        self.assertEqual(list((MOUNT / "opendal/tmp").iterdir()), [])
        self.assertEqual({entry.path for entry in store.list("dir/")} - {"dir/"}, {"dir/blocks", "dir/small"})
        store.delete("dir/small")
        self.assertRaises(opendal.exceptions.NotFound, store.stat, "dir/small")


unittest.main(argv=sys.argv[:1])
