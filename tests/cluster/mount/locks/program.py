"""Evaluates each input line and prints its value, "ok" for none, or the name of the error."""
import ctypes, errno, fcntl, mmap, os, select, signal, sqlite3, struct, sys, time

TYPES = {"read": fcntl.F_RDLCK, "write": fcntl.F_WRLCK, "none": fcntl.F_UNLCK}
FLOCK = {"read": fcntl.LOCK_SH, "write": fcntl.LOCK_EX, "none": fcntl.LOCK_UN}
COMMANDS = {"fcntl": (fcntl.F_SETLK, fcntl.F_SETLKW), "ofd": (fcntl.F_OFD_SETLK, fcntl.F_OFD_SETLKW)}
LAYOUT = "hhqqi4x"
path = sys.argv[1]
opened = []


def start(flags=os.O_RDWR | os.O_CREAT):
    global fd
    fd = os.open(path, flags, 0o644)


def lock(kind, mode, first=0, length=0, wait=False):
    if kind == "flock":
        fcntl.flock(fd, FLOCK[mode] | (0 if wait else fcntl.LOCK_NB))
    else:
        fcntl.fcntl(fd, COMMANDS[kind][wait], struct.pack(LAYOUT, TYPES[mode], 0, first, length, 0))


def test(mode, first=0, length=0):
    found = fcntl.fcntl(fd, fcntl.F_GETLK, struct.pack(LAYOUT, TYPES[mode], 0, first, length, 0))
    code, _, first, length, pid = struct.unpack(LAYOUT, found)
    mode = next(name for name in TYPES if TYPES[name] == code)
    return mode if mode == "none" else f"{mode} {first} {length} {pid}"


def wait_then_unlock_all(byte):
    try:
        lock("fcntl", "write", byte, 1, wait=True)
    finally:
        lock("fcntl", "none")


def write(text):
    os.pwrite(fd, text.encode(), 0)


def save(name, text):
    with open(name, "w") as file:
        file.write(text)


def read():
    return os.pread(fd, 1 << 16, 0).decode()


def count(kind, times):
    for _ in range(times):
        lock(kind, "write", wait=True)
        write(read() + "x")  # In unary, so that an old size loses a step too.
        lock(kind, "none")


def microseconds_per_pair(times):
    began = time.monotonic()
    for _ in range(times):
        lock("fcntl", "write")
        lock("fcntl", "none")
    return round((time.monotonic() - began) * 1e6 / times, 1)


def connect():
    global database
    database = sqlite3.connect(path, timeout=600, isolation_level=None)


def sql(statement, times=1):
    for _ in range(times):
        row = database.execute(statement).fetchone()
    return row and row[0]


def map_file(other=None):
    global mapped
    mapped = mmap.mmap(other or fd, 0)


def store(at, text):
    mapped[at:at + len(text)] = text.encode()


def fill(first, row, syncs):
    """Stores every second row."""
    for at in range(first * len(row), len(mapped), 2 * len(row)):
        store(at, row)
        if syncs:
            mapped.flush()


def write_back_until_input():
    """Keeps the first page dirty, and starts its write-back as the kernel's timer does."""
    start_write_back, whole = ctypes.CDLL(None).sync_file_range, ctypes.c_int64(0)
    print("started", flush=True)
    while not select.select([sys.stdin], [], [], 0)[0]:
        store(0, "a")
        start_write_back(fd, whole, whole, 2)


def punch_and_reread(at):
    """Clears one byte, and returns its value past the page cache."""
    direct = os.open(path, os.O_RDONLY | os.O_DIRECT)
    assert ctypes.CDLL(None).fallocate(fd, 3, ctypes.c_int64(at), ctypes.c_int64(1)) == 0
    value = os.pread(direct, 1, at)[0]
    os.close(direct)
    return value


class Wal:
    def __init__(self):
        connect()
        self.close = database.close

    def add(self):
        for statement in "pragma journal_mode=wal", "create table if not exists t (n)", "insert into t values (1)":
            sql(statement)
        return sql("select count(*) from t")


class Lmdb:
    def __init__(self):
        self.library, self.env, self.is_open = ctypes.CDLL("liblmdb.so.0"), ctypes.c_void_p(), False
        self.call("env_create", ctypes.byref(self.env))

    def call(self, name, *arguments):
        if code := getattr(self.library, "mdb_" + name)(*arguments):
            raise OSError(code, name)

    def add(self):
        if not self.is_open:
            os.makedirs(path, exist_ok=True)
            self.call("env_open", self.env, path.encode(), 0, 0o644)
            self.is_open = True
        transaction, table, key = ctypes.c_void_p(), ctypes.c_uint(), ctypes.create_string_buffer(os.urandom(16))
        value, statistics = (ctypes.c_size_t * 2)(16, ctypes.addressof(key)), (ctypes.c_uint64 * 5)()
        self.call("txn_begin", self.env, None, 0, ctypes.byref(transaction))
        self.call("dbi_open", transaction, None, 0, ctypes.byref(table))
        self.call("put", transaction, table, value, value, 0)
        self.call("stat", transaction, table, statistics)
        self.call("txn_commit", transaction)
        return statistics[4]

    def close(self):
        self.library.mdb_env_close(self.env)


def add_row(kind):
    """Returns the number of rows. The database stays open, unless the call fails."""
    opened[:] = opened or [kind()]
    try:
        return opened[0].add()
    except Exception:
        opened.pop().close()
        raise


def interrupt(*_):
    raise OSError(errno.EINTR, "interrupted")


signal.signal(signal.SIGUSR1, interrupt)
for line in sys.stdin:
    try:
        value = eval(line)
    except OSError as error:
        value = "EDEADLK" if error.errno == errno.EDEADLK else errno.errorcode[error.errno]
    except sqlite3.Error as error:
        value = error
    print("ok" if value is None else value, flush=True)
