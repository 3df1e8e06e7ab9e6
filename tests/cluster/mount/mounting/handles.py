"""Opens the file handle of each PATH on another mount, and prints the outcome. Usage: MOUNT PATH..."""
import ctypes, errno, os, struct, sys

libc, AT_FDCWD = ctypes.CDLL(None, use_errno=True), -100
mount = os.open(sys.argv[1], os.O_RDONLY)
for path in sys.argv[2:]:
    handle = ctypes.create_string_buffer(struct.pack("I", 128), 136)
    assert libc.name_to_handle_at(AT_FDCWD, path.encode(), handle, ctypes.byref(ctypes.c_int()), 0) == 0
    opened = libc.open_by_handle_at(mount, handle, os.O_RDONLY)
    print("opened" if opened >= 0 else errno.errorcode[ctypes.get_errno()])
