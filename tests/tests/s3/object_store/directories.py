"""Uses the directories of an object store. Argument: the bucket on another mount. The key `implied/deep/key` exists."""
import os
import sys
import unittest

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

    def test_another_client_can_remove_an_emptied_directory(self):
        os.makedirs("emptied/inside")
        os.rmdir("emptied/inside")
        os.rmdir(f"{elsewhere}/emptied")
        self.assertFalse(os.path.exists("emptied"))


unittest.main()
