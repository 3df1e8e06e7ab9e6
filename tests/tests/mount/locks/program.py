"""Evaluates each input line and prints its value, "ok" for none, or the name of the error."""
import errno, fcntl, os, signal, sqlite3, struct, sys, time

TYPES = {"read": fcntl.F_RDLCK, "write": fcntl.F_WRLCK, "none": fcntl.F_UNLCK}
FLOCK = {"read": fcntl.LOCK_SH, "write": fcntl.LOCK_EX, "none": fcntl.LOCK_UN}
COMMANDS = {"fcntl": (fcntl.F_SETLK, fcntl.F_SETLKW), "ofd": (fcntl.F_OFD_SETLK, fcntl.F_OFD_SETLKW)}
LAYOUT = "hhqqi4x"
path = sys.argv[1]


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


def interrupt(*_):
    raise OSError(errno.EINTR, "interrupted")


signal.signal(signal.SIGUSR1, interrupt)
for line in sys.stdin:
    try:
        value = eval(line)
    except OSError as error:
        value = "EDEADLK" if error.errno == errno.EDEADLK else errno.errorcode[error.errno]
    print("ok" if value is None else value, flush=True)
