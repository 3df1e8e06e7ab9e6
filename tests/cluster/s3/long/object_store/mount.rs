//! The long tests of [`crate::object_store::mount`].

use std::fs::{self, File, OpenOptions};
use std::io::Read;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::thread;

use nix::errno::Errno;
use ozone_tests::content::bytes;
use ozone_tests::shell::errno;

use crate::object_store::fixture::Fixture;

#[test]
fn a_large_directory_lists_each_name_once() {
    let fixture = Fixture::start();
    let root = fixture.root();
    fs::create_dir(root.join("many")).unwrap();
    for n in 0..2500 {
        fs::write(root.join(format!("many/{n:05}")), "x").unwrap();
    }
    // A file and the directory of the same name, more than a page apart in key order.
    fixture.put("many/01000", b"");
    for n in 0..1200 {
        fixture.put(&format!("many/01000-{n:04}"), b"");
    }
    fixture.put("many/01000/inside", b"");
    let entries = fs::read_dir(root.join("many")).unwrap();
    let mut names: Vec<_> = entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    let count = names.len();
    names.dedup();
    assert_eq!((count, names.len()), (3701, 3701));
    assert!(root.join("many/01000").is_dir());
    assert!(names.iter().any(|it| it == "01000␛file"));
}

#[test]
fn an_open_file_keeps_its_content_after_overwrite_and_delete() {
    let fixture = Fixture::start();
    let old = bytes(1, 3 << 20);
    fixture.put("file", &old);
    let mut file = File::open(fixture.root().join("file")).unwrap();
    fixture.put("file", b"new");
    assert_eq!(fs::read(fixture.root().join("file")).unwrap(), b"new");
    let mut found = Vec::new();
    file.read_to_end(&mut found).unwrap();
    assert!(found == old);
    assert_eq!(fixture.call("DELETE", "file", b"").status, 204);
    let mut again = vec![0; 100];
    file.read_exact_at(&mut again, 1 << 20).unwrap();
    assert_eq!(again, old[1 << 20..][..100]);

    // `O_PATH` separates the lookup from the open, and sendfile(2) trusts the size from the lookup.
    fixture.put("hot", b"old");
    let looked_up = OpenOptions::new()
        .read(true)
        .custom_flags(nix::libc::O_PATH)
        .open(fixture.root().join("hot"))
        .unwrap();
    fixture.put("hot", b"a longer one");
    match File::open(format!("/proc/self/fd/{}", looked_up.as_raw_fd())) {
        // The OM keeps the old object while it does not know the mount's open files.
        Ok(file) => assert_eq!(sent(&file), "old"),
        failed => assert_eq!(errno(failed), Errno::ESTALE),
    }

    let caching = fixture.cluster.mount_again_with("ttl_ms=60000");
    let cached = caching.path().join("s3v/bucket/dir/cached");
    fixture.put("dir/cached", b"old");
    assert_eq!(fs::metadata(&cached).unwrap().len(), 3);
    fixture.put("dir/cached", b"a longer one");
    let read = sent(&File::open(cached).unwrap());
    assert!(["old", "a longer one"].contains(&&*read), "{read}");
    drop(caching);

    // The kernel repeats an overtaken open only once. The release of a replaced object must not undo an open.
    let versions = ["short", "a longer one"];
    thread::scope(|scope| {
        let path = fixture.root().join("hot");
        let reader = scope.spawn(move || {
            for _ in 0..100 {
                let read = sent(&File::open(&path).unwrap());
                assert!(versions.contains(&&*read), "{read}");
            }
        });
        for version in versions
            .iter()
            .cycle()
            .take_while(|_| !reader.is_finished())
        {
            fixture.put("hot", version.as_bytes());
        }
    });
}

/// Reads a short file with sendfile(2), which does not refresh the size as read(2) and statx(2) can.
fn sent(file: &File) -> String {
    let (reader, writer) = std::io::pipe().unwrap();
    rustix::fs::sendfile(writer, file, None, 100).unwrap();
    std::io::read_to_string(reader).unwrap()
}
