//! The long tests of [`crate::page_cache_bypass`].

use std::fs;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use ozone_tests::content::{bytes, number, rng};
use ozone_tests::shared::Bucket;
use ozone_tests::shell::run;
use ozone_tests::wait::SetOnDrop;
use ozone_tests::{Cluster, ClusterOptions};
use rand::RngExt;
use rand::rngs::StdRng;

use crate::page_cache_bypass::{PAGE, assert_same};

fn write_only(path: &Path) -> File {
    OpenOptions::new().write(true).open(path).unwrap()
}

#[test]
fn a_write_is_immediately_visible_despite_concurrent_cache_fills() {
    const PAGES: u64 = 8;
    let bucket = Bucket::new("racing");
    let path = bucket.at("f");
    fs::write(&path, vec![0; PAGES as usize * PAGE]).unwrap();
    let (writer, reader, done) = (
        write_only(&path),
        File::open(&path).unwrap(),
        AtomicBool::new(false),
    );
    std::thread::scope(|scope| {
        let _stop_guard = SetOnDrop(&done);
        for _ in 0..2 {
            scope.spawn(|| {
                let mut page = [0; PAGE];
                for n in (0..PAGES)
                    .cycle()
                    .take_while(|_| !done.load(Ordering::Relaxed))
                {
                    // This handle may already be closed when the mount handles the write.
                    let other = File::open(&path).unwrap();
                    other.read_exact_at(&mut page, n * PAGE as u64).unwrap();
                }
            });
        }
        for round in 1..number("WRITES", 3000) as u64 {
            let (at, mut page) = (round % PAGES * PAGE as u64, [0; PAGE]);
            writer.write_all_at(&[round as u8; PAGE], at).unwrap();
            reader.read_exact_at(&mut page, at).unwrap();
            let stale = page.iter().position(|byte| *byte != round as u8);
            assert_eq!(stale, None, "write {round}");
        }
    });
}

#[test]
fn a_mapping_sees_writes_that_bypass_the_page_cache() {
    let bucket = Bucket::new("mapped");
    fs::write(bucket.at("f"), [0; 3 * PAGE]).unwrap();
    // A file that is empty at open takes a different read path.
    fs::write(bucket.at("empty"), []).unwrap();
    let script = "import mmap, os, sys\n\
        file = os.open(sys.argv[1], os.O_WRONLY)\n\
        reader = os.open(sys.argv[1], os.O_RDONLY)\n\
        os.pwrite(file, bytes(12288), 0)\n\
        shown = mmap.mmap(reader, 0, prot=mmap.PROT_READ)\n\
        for n in range(1000):\n\
        \x20   at, text = n % 12 * 4094 % 12000, b'%04d' % n\n\
        \x20   before = shown[at:at + 4]\n\
        \x20   os.pwrite(file, text, at)\n\
        \x20   assert shown[at:at + 4] == text, (n, before, shown[at:at + 4])\n";
    for name in ["f", "empty"] {
        let path = bucket.at(name);
        run(
            path.parent().unwrap(),
            "python3",
            &["-c", script, path.to_str().unwrap()],
        );
    }
}

/// Applies the same operations to a file on the mount and to a local file.
struct FilePair {
    rng: StdRng,
    paths: [PathBuf; 2],
    writers: [File; 2],
    readers: [File; 2],
    reads: bool,
}

fn placeholders() -> [File; 2] {
    [0, 1].map(|_| File::open("/dev/null").unwrap())
}

impl FilePair {
    fn new(paths: [PathBuf; 2], reads: bool) -> Self {
        let writers = paths.each_ref().map(|path| File::create(path).unwrap());
        let readers = match reads {
            true => paths.each_ref().map(|path| File::open(path).unwrap()),
            false => placeholders(),
        };
        let rng = rng();
        Self {
            rng,
            paths,
            writers,
            readers,
            reads,
        }
    }

    fn write(&mut self, files: &[File; 2]) {
        let longest = [8, 5000, 70_000, 400_000][self.rng.random_range(0..4)];
        let content = bytes(self.rng.random(), self.rng.random_range(1..longest));
        let at = [0, self.rng.random_range(0..300_000)][self.rng.random_range(0..2)];
        for file in files {
            file.write_all_at(&content, at).unwrap();
        }
    }

    fn write_uncached(&mut self) {
        let files = self
            .writers
            .each_ref()
            .map(|file| file.try_clone().unwrap());
        self.write(&files);
        // Dropping `files` closes the duplicates, while the original descriptors stay open.
    }

    fn write_cached(&mut self) {
        let both = |path| {
            OpenOptions::new()
                .read(true)
                .write(true)
                .open(path)
                .unwrap()
        };
        self.write(&self.paths.each_ref().map(both));
    }

    fn truncate(&mut self) {
        let length = self.rng.random_range(0..600_000);
        for path in &self.paths {
            write_only(path).set_len(length).unwrap();
        }
    }

    fn reopen(&mut self, truncate: bool) {
        // Close the writers first, so that only readers have the file open.
        self.writers = placeholders();
        let open = |path| {
            OpenOptions::new()
                .write(true)
                .truncate(truncate)
                .open(path)
                .unwrap()
        };
        self.writers = self.paths.each_ref().map(open);
    }

    fn reopen_readers(&mut self) {
        self.readers = self.paths.each_ref().map(|path| File::open(path).unwrap());
    }

    fn step(&mut self) {
        match self.rng.random_range(0..20) {
            0..8 => self.write_uncached(),
            8..10 => self.write_cached(),
            10 => self.truncate(),
            11 => self.reopen(true),
            12 => self.reopen(false),
            13 if self.reads => self.reopen_readers(),
            14..17 => assert_same(self.paths.each_ref().map(|path| fs::read(path).unwrap())),
            _ => assert_same(self.readers.each_ref().map(|file| {
                let mut all = vec![0; 1 << 20];
                let length = file.read_at(&mut all, 0).unwrap();
                all.truncate(length);
                all
            })),
        }
    }
}

#[test]
fn random_cached_and_uncached_writes_match_a_local_file() {
    for bucket in Bucket::both("past") {
        let local = tempfile::tempdir().unwrap();
        for file in 0..4 {
            let name = format!("f{file}");
            // Without a reader, the mount populates the page cache when a descriptor is closed.
            let reads = file % 2 == 0;
            let mut pair = FilePair::new([bucket.at(&name), local.path().join(&name)], reads);
            for _ in 0..number("STEPS", 250) {
                pair.step();
            }
            assert_same(pair.paths.each_ref().map(|path| fs::read(path).unwrap()));
        }
    }
}

#[test]
fn a_write_with_rwf_dsync_is_durable() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    cluster.await_delegation(&bucket);
    // Some builds of Python refuse the flags of `os.pwritev`.
    let script = "import ctypes, os, sys\n\
        file, RWF_DSYNC = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT), 2\n\
        data = ctypes.create_string_buffer(b'durable')\n\
        vector = (ctypes.c_size_t * 2)(ctypes.addressof(data), 7)\n\
        assert ctypes.CDLL(None).pwritev2(file, vector, 1, ctypes.c_int64(0), RWF_DSYNC) == 7\n\
        print('written', flush=True)\n\
        sys.stdin.read()\n";
    let path = bucket.join("f");
    let mut program = std::process::Command::new("python3")
        .args(["-c", script, path.to_str().unwrap()])
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdout = String::new();
    let mut output = std::io::BufReader::new(program.stdout.take().unwrap());
    std::io::BufRead::read_line(&mut output, &mut stdout).unwrap();
    assert_eq!(stdout, "written\n");
    // The file is still open, so only the write itself can have made the data durable.
    cluster.kill9();
    drop(program.stdin.take());
    program.wait().unwrap();
    cluster.restart();
    assert_eq!(fs::read(&path).unwrap(), b"durable");
}
