//! The long tests of [`crate::permissions`].

use std::fs;
use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;

use nix::sys::stat::{Mode, SFlag, makedev, mknod};
use nix::unistd::mkfifo;

use crate::permissions::start;

#[test]
fn special_files_work_and_survive_a_restart() {
    let (mut cluster, bucket) = start();
    let [fifo, device, socket] = ["fifo", "device", "socket"].map(|name| bucket.join(name));
    mkfifo(&fifo, Mode::from_bits_truncate(0o600)).unwrap();
    let reader = {
        let fifo = fifo.clone();
        std::thread::spawn(move || fs::read(fifo).unwrap())
    };
    let mut writer = File::create(&fifo).unwrap();
    writer.write_all(b"through the fifo").unwrap();
    drop(writer);
    assert_eq!(reader.join().unwrap(), b"through the fifo");
    let null = makedev(1, 3);
    mknod(
        &device,
        SFlag::S_IFCHR,
        Mode::from_bits_truncate(0o640),
        null,
    )
    .unwrap();
    let listener = UnixListener::bind(&socket).unwrap();
    let mut caller = UnixStream::connect(&socket).unwrap();
    caller.write_all(b"hello").unwrap();
    drop(caller);
    let mut received = String::new();
    listener
        .accept()
        .unwrap()
        .0
        .read_to_string(&mut received)
        .unwrap();
    assert_eq!(received, "hello");
    drop(listener);
    cluster.stop();
    cluster.restart();
    let kind = |path: &Path| fs::symlink_metadata(path).unwrap();
    assert!(kind(&fifo).file_type().is_fifo());
    assert!(kind(&socket).file_type().is_socket());
    let device = kind(&device);
    assert!(device.file_type().is_char_device());
    assert_eq!((device.rdev(), device.mode() & 0o7777), (null, 0o640));
}
