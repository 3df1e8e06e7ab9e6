"""Runs one program on the mount HERE until its input ends, and checks its files on the mount THERE.

Usage: PROGRAM allowed|forbidden HERE THERE. The second argument says whether unsynced writes may be lost with EIO.
"""
import contextlib, errno, fcntl, io, itertools, os, random, select, shutil, sqlite3, subprocess, sys, tarfile, time

program, may_fail, mounts = sys.argv[1], sys.argv[2] == "allowed", sys.argv[3:]
HERE, THERE = (f"{mount}/vol/bucket" for mount in mounts)
ME = os.getpid()
RECORD = 64
errors = 0


def steps(pause=0.01):
    for step in itertools.count():
        yield step
        if step == 0:
            print("running", flush=True)
        if select.select([sys.stdin], [], [], pause)[0]:
            print(f"{program}: {step + 1} steps, {errors} errors", file=sys.stderr)
            return


def count(error):
    global errors
    assert may_fail, error
    errors += 1


@contextlib.contextmanager
def possible_loss():
    try:
        yield
    except OSError as error:
        assert error.errno == errno.EIO, error
        count(error)


def content(path):
    with open(path, "rb") as file:
        return file.read()


def database():
    def connect():
        return contextlib.closing(sqlite3.connect(f"{HERE}/database", timeout=600, isolation_level=None))

    with connect() as connection:
        connection.execute("create table if not exists entries (writer, step, padding)")
    committed, running, is_done = set(), steps(0.05), False
    while not is_done:
        try:
            with connect() as connection:
                for step in running:
                    connection.execute("insert into entries values (?, ?, randomblob(900))", (ME, step))
                    committed.add(step)
                is_done = True
        except sqlite3.OperationalError as error:
            assert "disk I/O error" in str(error), error
            count(error)
    with connect() as connection:
        assert connection.execute("pragma integrity_check").fetchall() == [("ok",)]
        found = [step for (step,) in connection.execute("select step from entries where writer = ?", (ME,))]
    assert len(found) == len(set(found)) and committed <= set(found), sorted(committed - set(found))


def appender():
    synced, running, is_done = set(), steps(), False
    while not is_done:
        with possible_loss(), open(f"{HERE}/log", "ab", buffering=0) as file:
            written = []
            for step in running:
                assert file.write(f"{ME} {step}".ljust(RECORD - 1).encode() + b"\n") == RECORD
                written.append(step)
                if step % 20 == 0:
                    os.fsync(file.fileno())
                    synced.update(written)
                    written.clear()
            os.fsync(file.fileno())
            synced.update(written)
            is_done = True
    # The other appenders may still write.
    lines = content(f"{THERE}/log").split(b"\n")[:-1]
    assert all(len(line) == RECORD - 1 for line in lines)
    found = [int(step) for writer, step in map(bytes.split, lines) if int(writer) == ME]
    assert found == sorted(set(found)) and synced <= set(found), sorted(synced - set(found))


def archives():
    files = {f"dir{n % 4}/file{n}": random.randbytes(random.choice([0, 100, 5000, 70000, 300000])) for n in range(40)}
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for name, data in files.items():
            info = tarfile.TarInfo(name)
            info.size, info.uid, info.gid = len(data), os.getuid(), os.getgid()
            tar.addfile(info, io.BytesIO(data))
    os.mkdir(f"{HERE}/trees")
    for step in steps():
        tree = f"trees/{step}"
        os.mkdir(f"{HERE}/{tree}")
        command = ["env", "LC_ALL=C", "tar", "-x", "-f", "-", "-C", f"{HERE}/{tree}"]
        ended = subprocess.run(command, input=archive.getvalue(), stderr=subprocess.PIPE)
        if ended.returncode == 0:
            # A reader on the other mount ends the buffering in that directory.
            mount = THERE if step % 3 == 2 else HERE
            for name, data in files.items():
                assert content(f"{mount}/{tree}/{name}") == data, f"{mount}/{tree}/{name}"
        else:
            assert b"Input/output error" in ended.stderr or b"Wrote only" in ended.stderr, ended.stderr
            count(ended.stderr)
        shutil.rmtree(f"{HERE}/{tree}")


def names():
    """A change that runs twice fails with EEXIST or ENOENT."""
    root = f"{HERE}/names"
    os.mkdir(root)
    for step in steps(0.002):
        os.mkdir(f"{root}/dir")
        os.close(os.open(f"{root}/dir/new", os.O_CREAT | os.O_EXCL | os.O_WRONLY))
        os.link(f"{root}/dir/new", f"{root}/dir/link")
        os.symlink("new", f"{root}/dir/symlink")
        os.rename(f"{root}/dir/new", f"{root}/{step}")
        assert sorted(os.listdir(f"{root}/dir")) == ["link", "symlink"]
        shutil.rmtree(f"{root}/dir")
        if step > 0:
            os.unlink(f"{root}/{step - 1}")
        if step % 200 == 0:
            assert os.listdir(f"{THERE}/names") == [str(step)]
    assert os.listdir(f"{THERE}/names") == [str(step)]
    assert os.stat(f"{THERE}/names/{step}").st_nlink == 1


def lock_holder():
    held, rival = (os.open(f"{mount}/lock", os.O_RDWR | os.O_CREAT) for mount in (HERE, THERE))
    locks = (fcntl.flock, fcntl.lockf)
    for lock in locks:
        lock(held, fcntl.LOCK_EX)
    for _ in steps(0.1):
        for lock in locks:
            with contextlib.suppress(BlockingIOError):
                lock(rival, fcntl.LOCK_EX | fcntl.LOCK_NB)
                sys.exit(f"{lock} has two holders")
    os.close(held)
    for lock in locks:
        lock(rival, fcntl.LOCK_EX)


def snapshot_reader():
    data = content(f"{THERE}/data")
    os.chdir(f"{HERE}/.snapshot/first")
    kept = os.open("data", os.O_RDONLY)
    for _ in steps():
        os.posix_fadvise(kept, 0, 0, os.POSIX_FADV_DONTNEED)
        start = random.randrange(len(data))
        with open("data", "rb") as fresh:
            for descriptor in (kept, fresh.fileno()):
                assert os.pread(descriptor, 100000, start) == data[start : start + 100000]
        assert os.listdir() == ["data"]


def content_if_any(path):
    with contextlib.suppress(FileNotFoundError):
        return content(path)


def objects():
    """An object has all of one version. After a failed close, mounts show its draft until the OM has the release.

    The draft of a new file has only grown, and stays."""
    here, there = (f"{mount}/vol/objects/dir" for mount in mounts)
    os.mkdir(here)
    stored, published = {}, set()
    for step in steps():
        name, data = step % 4, random.randbytes(random.choice([100, 200000]))
        possible = [stored.get(name), data]
        with possible_loss():
            with open(f"{here}/{name}", "wb", buffering=0) as file:
                assert file.write(data[:50]) + file.write(data[50:]) == len(data)
            possible = [data]
            published.add(name)
        deadline = time.monotonic() + 120
        while (found := content_if_any(f"{there}/{name}")) not in possible:
            is_draft = len(possible) > 1 and found is not None and data.startswith(found)
            assert is_draft and time.monotonic() < deadline, (step, found and len(found))
            if name not in published:
                break
            # An open file keeps its draft.
            time.sleep(0.5)
        stored[name] = found
        if name not in published and found is not None:
            os.unlink(f"{there}/{name}")
            stored[name] = None


globals()[program]()
