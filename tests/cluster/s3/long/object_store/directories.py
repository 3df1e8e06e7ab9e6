"""Uses the directories of an object store. Argument: the bucket on another mount. The keys `implied/deep/key` and `bare/key` exist."""
import os
import shutil
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor

elsewhere = sys.argv.pop()


class Directories(unittest.TestCase):
    def test_a_listing_leaves_a_subdirectory_its_marker(self):
        os.makedirs("listed/private", 0o700)
        private = os.open("listed/private", os.O_RDONLY)
        os.listdir("listed")
        self.assertEqual(os.fstat(private).st_mode & 0o777, 0o700)
        os.fchmod(private, 0o750)

    def test_a_listing_continues_after_the_rename_of_its_directory(self):
        # More than one getdents(2) returns.
        names = [f"{n:0250}" for n in range(130)]
        os.mkdir("old")
        for name in names:
            os.mknod(f"old/{name}")
        unread, begun = os.open("old", os.O_RDONLY), os.scandir("old")
        first = next(begun)
        os.rename("old", "new")
        os.makedirs("old/other")
        self.assertTrue([entry.name for entry in [first, *begun]] == names)
        self.assertTrue(os.listdir(unread) == names)

    def test_all_directories_above_the_last_key_stay_until_they_are_removed(self):
        # Keeps the kernel from forgetting them.
        os.open("implied/deep", os.O_RDONLY)
        os.remove("implied/deep/key")
        os.rmdir("implied/deep")
        os.rmdir("implied")
        self.assertFalse(os.path.exists("implied"))

    def test_a_listing_shows_each_unpublished_file_once(self):
        os.makedirs("job/sub")
        os.mknod("job/edited")
        with open("job/a", "w"), open("job/edited", "w"), open("job/sub/b", "w"), open("job/z", "w"):
            self.assertEqual(os.listdir("job"), ["a", "edited", "sub", "z"])
            self.assertEqual(os.listdir(f"{elsewhere}/job"), ["a", "edited", "sub", "z"])
            shutil.rmtree("job")
        self.assertFalse(os.path.exists(f"{elsewhere}/job"))

    def test_an_implied_directory_takes_a_time_and_keeps_its_rights(self):
        old = os.stat("bare")
        os.utime("bare", (5, 5))
        new = os.stat(f"{elsewhere}/bare")
        self.assertEqual((new.st_mtime, new.st_mode, new.st_uid, new.st_gid), (5, old.st_mode, old.st_uid, old.st_gid))

    def test_new_entries_follow_concurrent_renames_of_their_directory(self):
        os.makedirs("race/0")
        inside = os.open("race/0", os.O_RDONLY)

        def create():
            for n in range(10):
                os.close(os.open(f"file{n}", os.O_WRONLY | os.O_CREAT, dir_fd=inside))
                os.mkdir(f"dir{n}", dir_fd=inside)

        created, last = ThreadPoolExecutor().submit(create), 0
        while last < 30 and not created.done():
            os.rename(f"race/{last}", f"race/{last + 1}")
            last += 1
        created.result()
        self.assertEqual(os.listdir(f"{elsewhere}/race"), [str(last)])
        self.assertEqual(len(os.listdir(f"{elsewhere}/race/{last}")), 20)

    def test_another_client_can_remove_an_emptied_directory(self):
        os.makedirs("emptied/inside")
        os.rmdir("emptied/inside")
        os.rmdir(f"{elsewhere}/emptied")
        self.assertFalse(os.path.exists("emptied"))


unittest.main()
