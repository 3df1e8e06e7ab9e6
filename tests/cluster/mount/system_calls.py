"""System calls that some builds of Python lack. The scripts of the tests import them."""

import ctypes
import os

libc = ctypes.CDLL(None, use_errno=True)


def checked(result):
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def copy_file_range(source, target, length, start=None, at=None):
    start, at = (None if it is None else ctypes.byref(ctypes.c_int64(it)) for it in (start, at))
    return checked(libc.copy_file_range(source, start, target, at, ctypes.c_size_t(length), 0))
