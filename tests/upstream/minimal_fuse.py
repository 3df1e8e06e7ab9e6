"""A FUSE filesystem with one file, `f`, served from /dev/fuse by a thread for each request. Needs root."""

import collections, ctypes, errno, os, struct, tempfile, threading

LOOKUP, FORGET, GETATTR, SETATTR, OPEN, READ, WRITE, INIT, INTERRUPT, BATCH_FORGET = 1, 2, 3, 4, 14, 15, 16, 26, 36, 42
FILE, MAX_WRITE = 2, 1 << 20
Request = collections.namedtuple("Request", "opcode pid body")
libc = ctypes.CDLL(None, use_errno=True)


def asynchronous(file, length, offset=0, writes=False):
    """Returns the result of one read or write by io_submit."""
    setup, submit, get_events = {"x86_64": (206, 209, 208), "aarch64": (0, 2, 4)}[os.uname().machine]
    context, data, event = ctypes.c_ulong(), ctypes.create_string_buffer(length), (ctypes.c_int64 * 4)()
    request = ctypes.create_string_buffer(struct.pack("16xHHIQQq16x", writes, 0, file, ctypes.addressof(data), length, offset))
    one = ctypes.c_long(1)
    assert libc.syscall(setup, one, ctypes.byref(context)) == 0
    assert libc.syscall(submit, context, one, ctypes.byref(ctypes.c_void_p(ctypes.addressof(request)))) == 1
    assert libc.syscall(get_events, context, one, one, event, None) == 1
    return event[2]


class Filesystem:
    """`content` is the file on the server. `before[opcode]` runs once, between computing a reply and sending it,
    and `after[opcode]` after that."""

    def __init__(self, content, direct=False, capabilities=0):
        self.capabilities, self.node, self.validity, self.requests = capabilities, FILE, 0, []
        self.content, self.direct, self.before, self.writes = bytearray(content), direct, {}, []
        self.after, self.mode, self.mtime = {}, 0o100644, 0

    def __enter__(self):
        self.device, self.dir = os.open("/dev/fuse", os.O_RDWR), tempfile.mkdtemp()
        options = f"fd={self.device},rootmode=40000,user_id=0,group_id=0".encode()
        assert libc.mount(b"minimal", self.dir.encode(), b"fuse", 0, options) == 0, os.strerror(ctypes.get_errno())
        threading.Thread(target=self.serve, daemon=True).start()
        self.path = self.dir + "/f"
        return self

    def __exit__(self, *_):
        libc.umount2(self.dir.encode(), 3)  # MNT_FORCE | MNT_DETACH
        os.rmdir(self.dir)

    def serve(self):
        try:
            while request := os.read(self.device, 2 * MAX_WRITE):
                threading.Thread(target=self.answer, args=(request,), daemon=True).start()
        except OSError:
            pass

    def attr(self, node):
        size, mode = (len(self.content), self.mode) if node >= FILE else (0, 0o40755)
        return struct.pack("6Q10I", node, size, 0, 0, self.mtime, 0, 0, 0, 0, mode, 1, 0, 0, 0, 4096, 0)

    def answer(self, request):
        (_, opcode, unique, node), body, error, reply = struct.unpack_from("IIQQ", request), request[40:], 0, b""
        if opcode in (FORGET, BATCH_FORGET, INTERRUPT):
            return
        self.requests.append(Request(opcode, struct.unpack_from("I", request, 32)[0], body))
        if opcode == INIT:  # BIG_WRITES, MAX_PAGES, INIT_EXT; DIRECT_IO_ALLOW_MMAP
            reply = struct.pack("4I2H2I2HI28x", 7, 39, 0, 1 << 5 | 1 << 22 | 1 << 30 | self.capabilities, 16, 12, MAX_WRITE, 1, 256, 0, 1 << 4)
        elif opcode == LOOKUP:  # Neither names nor attributes may be cached.
            reply = struct.pack("4Q2I", self.node, 0, 0, 0, 0, 0) + self.attr(self.node)
        elif opcode in (GETATTR, SETATTR):
            if opcode == SETATTR:  # Only truncations.
                del self.content[struct.unpack_from("Q", body, 16)[0]:]
            reply = struct.pack("Q8x", self.validity) + self.attr(node)
        elif opcode == OPEN:  # FOPEN_DIRECT_IO or FOPEN_KEEP_CACHE
            reply = struct.pack("QII", 0, 1 if self.direct else 2, 0)
        elif opcode == READ:
            _, offset, size = struct.unpack_from("QQI", body)
            reply = bytes(self.content[offset:offset + size])
        elif opcode == WRITE:
            _, offset, size = struct.unpack_from("QQI", body)
            self.writes.append(struct.unpack_from("QQIIQI", body))
            self.content[offset:offset + size] = body[40:]
            reply = struct.pack("II", size, 0)
        else:
            error = -errno.ENOSYS
        self.before.pop(opcode, lambda: None)()
        try:
            os.write(self.device, struct.pack("IiQ", 16 + len(reply), error, unique) + reply)
        except OSError:
            pass
        self.after.pop(opcode, lambda: None)()

    def invalidate(self, pages=True):
        os.write(self.device, struct.pack("IiQQqq", 40, 2, 0, FILE, 0 if pages else -1, 0))

    def store(self, offset, length):
        """Sends FUSE_NOTIFY_STORE with `length` bytes that the kernel cannot read. Returns the errno."""
        head = ctypes.create_string_buffer(struct.pack("IiQQQII", 40 + length, 4, 0, FILE, offset, length, 0))
        parts = (ctypes.c_size_t * 4)(ctypes.addressof(head), 40, 0, length)
        return ctypes.get_errno() if libc.writev(self.device, parts, 2) < 0 else 0
