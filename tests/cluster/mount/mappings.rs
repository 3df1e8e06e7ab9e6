//! Mappings, locks, descriptors and watches work across the readers and writers of a file.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use ozone_tests::shell::run;
use ozone_tests::wait::wait_for;

use crate::open_readers::{
    assert_same, create_cached, file_on, open_cached, own_single_replica, read_all, single_replica,
};

const TIMEOUT: Duration = Duration::from_secs(30);

fn open_to_write(path: &Path) -> File {
    let mut options = OpenOptions::new();
    options.read(true).write(true).open(path).unwrap()
}

#[test]
fn a_readers_lock_excludes_a_writer() {
    let (_cluster, bucket) = single_replica();
    let path = bucket.join("f");
    create_cached(&path, 1);
    let reader = open_cached(&path);
    let writer = open_to_write(&path);
    reader.lock_shared().unwrap();
    assert!(matches!(writer.try_lock(), Err(TryLockError::WouldBlock)));
    reader.unlock().unwrap();
    writer.try_lock().unwrap();
    let later = File::open(&path).unwrap();
    assert!(matches!(
        later.try_lock_shared(),
        Err(TryLockError::WouldBlock)
    ));
    drop(writer);

    // fcntl(2) locks are per process.
    let script = "import fcntl, os, sys\n\
        reader = open(sys.argv[1], 'rb'); fcntl.lockf(reader, fcntl.LOCK_SH)\n\
        if os.fork() == 0:\n\
        \x20   try: fcntl.lockf(open(sys.argv[1], 'r+b'), fcntl.LOCK_EX | fcntl.LOCK_NB)\n\
        \x20   except BlockingIOError: os._exit(0)\n\
        \x20   os._exit(1)\n\
        sys.exit(os.waitstatus_to_exitcode(os.wait()[1]))\n";
    run(&bucket, "python3", &["-c", script, path.to_str().unwrap()]);
}

#[test]
fn an_open_file_can_be_reopened_through_proc() {
    let (_cluster, bucket) = single_replica();
    let path = bucket.join("f");
    let mut bytes = create_cached(&path, 2);
    let reader = open_cached(&path);
    let by_descriptor = format!("/proc/self/fd/{}", reader.as_raw_fd());
    let writer = open_to_write(Path::new(&by_descriptor));
    writer.write_all_at(b"OVER", 4094).unwrap();
    bytes[4094..4098].copy_from_slice(b"OVER");
    assert_same(&fs::read(&by_descriptor).unwrap(), &bytes);
    assert_same(&read_all(&reader), &bytes);
    assert_eq!(fs::read_link(&by_descriptor).unwrap(), path);
    let number = |file: &File| file.metadata().unwrap().ino();
    assert_eq!(number(&reader), number(&writer));
}

#[test]
fn inotify_reports_writes_to_an_open_file() {
    let (_cluster, bucket) = single_replica();
    let path = bucket.join("f");
    create_cached(&path, 3);
    let _reader = open_cached(&path);
    // IN_MODIFY is 2. The watch is added before the write, so its event is queued when write(2) returns.
    let script = "import ctypes, os, struct, sys\n\
        libc = ctypes.CDLL(None); watch = libc.inotify_init1(os.O_NONBLOCK)\n\
        assert libc.inotify_add_watch(watch, sys.argv[1].encode(), 2) >= 0\n\
        with open(sys.argv[1], 'ab', buffering=0) as f: f.write(b'more')\n\
        assert struct.unpack('iIII', os.read(watch, 16))[1] == 2\n";
    run(&bucket, "python3", &["-c", script, path.to_str().unwrap()]);
}

/// A process that maps a file writable, closes it, and stores `MMAP` at offset 5000 and at each offset read from stdin.
/// It acknowledges each store with a newline.
struct Mapping {
    program: Child,
    replies: ChildStdout,
}

impl Mapping {
    fn of(path: &Path) -> Self {
        let script = "import mmap, sys\n\
            with open(sys.argv[1], 'r+b') as f: m = mmap.mmap(f.fileno(), 0)\n\
            m[5000:5004] = b'MMAP'\n\
            print(flush=True)\n\
            for line in sys.stdin:\n\
            \x20   m[int(line):int(line) + 4] = b'MMAP'\n\
            \x20   print(flush=True)\n";
        let mut python = Command::new("python3");
        python.args(["-c", script]).arg(path);
        python.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut program = python.spawn().expect("python3");
        let replies = program.stdout.take().unwrap();
        let mut mapping = Self { program, replies };
        mapping.wait();
        mapping
    }

    fn wait(&mut self) {
        self.replies.read_exact(&mut [0]).unwrap();
    }

    fn store(&mut self, at: usize) {
        writeln!(self.program.stdin.as_mut().unwrap(), "{at}").unwrap();
        self.wait();
    }

    fn end(mut self) {
        drop(self.program.stdin.take());
        assert!(self.program.wait().unwrap().success());
    }
}

#[test]
fn stores_through_a_mapping_that_outlives_its_descriptor_are_seen_and_committed() {
    let (cluster, bucket) = single_replica();
    let second = cluster.mount_again();
    let there = file_on(&cluster, &second);
    let path = bucket.join("f");
    let mut bytes = create_cached(&path, 4);
    let reader = open_cached(&path);
    let mut mapping = Mapping::of(&path);
    drop(reader);
    let mut expect = |at: usize| {
        bytes[at..at + 4].copy_from_slice(b"MMAP");
        // The store is visible on this mount immediately, and on other mounts after write-back.
        assert_same(&fs::read(&path).unwrap(), &bytes);
        assert_same(&read_all(&open_to_write(&path)), &bytes);
        wait_for(TIMEOUT, || match fs::read(&there).unwrap() == bytes {
            true => Ok(()),
            false => Err(format!("the store at {at} is not committed")),
        });
    };
    expect(5000);
    for at in [5100, 2_000_000, 5000, 0] {
        mapping.store(at);
        expect(at);
    }
    // Interleave a store with another process's write.
    open_to_write(&path).write_all_at(b"file", 9000).unwrap();
    mapping.store(9004);
    mapping.end();
    let mut both = bytes.clone();
    both[9000..9008].copy_from_slice(b"fileMMAP");
    assert_same(&fs::read(&path).unwrap(), &both);
    wait_for(TIMEOUT, || match fs::read(&there).unwrap() == both {
        true => Ok(()),
        false => Err("the last store is not committed".to_owned()),
    });
}

#[test]
fn repeated_stores_to_a_page_are_committed() {
    let (cluster, bucket) = single_replica();
    let (path, second) = (bucket.join("f"), cluster.mount_again());
    let mut bytes = create_cached(&path, 6);
    let _reader = File::open(&path).unwrap();
    let mut mapping = Mapping::of(&path);
    for at in [5000, 5100, 5200] {
        mapping.store(at);
        open_to_write(&path).sync_all().unwrap();
        bytes[at..at + 4].copy_from_slice(b"MMAP");
        assert_same(&fs::read(file_on(&cluster, &second)).unwrap(), &bytes);
    }
    mapping.end();
}

#[test]
fn stores_are_durable_after_fsync() {
    let (mut cluster, bucket) = own_single_replica();
    let path = bucket.join("f");
    let mut bytes = create_cached(&path, 5);
    let reader = open_cached(&path);
    // The script kills the cluster before it closes or unmaps the file.
    let script = "import mmap, os, sys\n\
        f = open(sys.argv[1], 'r+b'); m = mmap.mmap(f.fileno(), 0)\n\
        m[5000:5004] = b'MMAP'; os.fsync(f.fileno())\n\
        os.kill(int(sys.argv[2]), 9)\n";
    let pid = cluster.pid().to_string();
    run(
        cluster.scratch(),
        "python3",
        &["-c", script, path.to_str().unwrap(), &pid],
    );
    cluster.kill9();
    drop(reader);
    cluster.restart();
    bytes[5000..5004].copy_from_slice(b"MMAP");
    assert_same(&fs::read(&path).unwrap(), &bytes);
}

#[test]
fn a_store_survives_the_growth_of_a_file_whose_data_has_a_new_address() {
    let (_cluster, bucket) = single_replica();
    let path = bucket.join("f");
    let mut bytes = create_cached(&path, 9);
    let _reader = open_cached(&path);
    let writer = open_to_write(&path);
    let mut mapping = Mapping::of(&path);
    // Like compaction, this moves the content without changing it.
    writer.write_all_at(&bytes[1 << 20..], 1 << 20).unwrap();
    writer.sync_all().unwrap();
    mapping.store(2_000_000);
    bytes.push(0);
    writer.set_len(bytes.len() as u64).unwrap();
    mapping.end();
    for at in [5000, 2_000_000] {
        bytes[at..at + 4].copy_from_slice(b"MMAP");
    }
    assert_same(&read_all(&writer), &bytes);
}

#[test]
fn fsync_commits_a_store_that_a_concurrent_close_is_writing_back() {
    let (cluster, bucket) = single_replica();
    let second = cluster.mount_again();
    let path = bucket.join("f");
    create_cached(&path, 11);
    let _reader = open_cached(&path);
    let there = open_to_write(&file_on(&cluster, &second));
    let here = open_to_write(&path);
    let mut mapping = Mapping::of(&path);
    for at in (3_000_000..).step_by(4096).take(20) {
        let sync_and_read = || {
            mapping.store(at);
            here.sync_all().unwrap();
            let mut found = [0; 4];
            there.read_exact_at(&mut found, at as u64).unwrap();
            assert_eq!(&found, b"MMAP", "at {at}");
        };
        std::thread::scope(|scope| {
            let syncing = scope.spawn(sync_and_read);
            while !syncing.is_finished() {
                drop(here.try_clone().unwrap());
            }
        });
    }
    mapping.end();
}

#[test]
fn stores_survive_when_their_pages_move_during_a_change_by_another_mount() {
    let (cluster, bucket) = single_replica();
    let second = cluster.mount_again();
    let path = bucket.join("f");
    let mut bytes = create_cached(&path, 10);
    let _reader = open_cached(&path);
    let here = open_to_write(&path);
    let there = open_to_write(&file_on(&cluster, &second));
    let mut mapping = Mapping::of(&path);
    let original = bytes.clone();
    bytes[5000..5004].copy_from_slice(b"MMAP");
    // A page that is written back before the other mount's write is rightly overwritten, so one survivor is the proof.
    let mut pages = (1 << 20..2 << 20).step_by(32 << 10);
    // The changed byte is in the next page, because the kernel writes the whole page of the store back.
    let survivor = pages.find(|&at: &usize| {
        here.sync_all().unwrap();
        mapping.store(at);
        // Like compaction, this moves the bytes under the store without changing them.
        bytes[at + 4096] ^= 1;
        there
            .write_all_at(&bytes[at..=at + 4096], at as u64)
            .unwrap();
        there.sync_all().unwrap();
        here.sync_all().unwrap();
        read_all(&there)[at..at + 4] == *b"MMAP"
    });
    let at = survivor.expect("every store was lost");
    bytes[at..at + 4].copy_from_slice(b"MMAP");
    assert_same(&read_all(&here), &bytes);

    // The return to the bytes from before a committed store is a change.
    there.write_all_at(&original, 0).unwrap();
    there.sync_all().unwrap();
    assert_same(&read_all(&here), &original);

    // So is a write of this mount that undoes a store.
    mapping.store(at);
    here.write_all_at(&original[at..at + 4], at as u64).unwrap();
    assert_same(&read_all(&here), &original);
    mapping.end();
}

#[test]
fn a_mapping_from_before_an_object_lock_does_not_change_the_stored_file() {
    // The mount may report the refused store to a later sync.
    let (cluster, bucket) = own_single_replica();
    cluster.sh("bucket set-object-lock /vol/bucket --mode compliance --days 1");
    let path = bucket.join("f");
    let mut bytes = create_cached(&path, 4);
    let reader = open_cached(&path);
    let mut mapping = Mapping::of(&path);
    bytes[5000..5004].copy_from_slice(b"MMAP");
    open_to_write(&path).sync_all().unwrap();
    cluster.sh("key lock /vol/bucket/f --legal-hold on");
    mapping.store(9000);
    mapping.end();
    drop(reader);
    wait_for(TIMEOUT, || {
        match fs::read(&path).is_ok_and(|it| it == bytes) {
            true => Ok(()),
            false => Err("the mount still shows the refused store".to_owned()),
        }
    });
    assert_same(
        &cluster.ozone(&["sh", "key", "cat", "/vol/bucket/f"]).stdout,
        &bytes,
    );
}
