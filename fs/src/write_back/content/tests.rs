use std::time::Duration;

use ozone_common::clock::ManualClock;

use super::*;
use crate::cache::inode::ROOT;
use crate::cache::inode::table::InodeTable;
use crate::cache::leases::Leases;
use crate::cache::write_buffer::Commit;
use crate::wire::InodeRow;

fn inode() -> Arc<Inode> {
    let leases = Arc::new(Leases::new(Arc::new(ManualClock::new(0))));
    let table = InodeTable::new(InodeRow::default(), leases, Default::default());
    table.get(ROOT).unwrap()
}

#[test]
fn a_commit_uses_an_mtime_set_during_the_flush() {
    let inode = inode();
    let piece = (0, b"content".as_slice());
    let buffer = &inode.data().buffer;
    buffer.lock().write(piece, 7, Duration::ZERO);
    buffer.lock().take(Commit::All, 0);
    let commit = CommitRequest {
        mtime_ns: 7,
        ..Default::default()
    };
    buffer.lock().set_mtime(42);
    let (sent, _) = finalize_commit(&commit, &inode, 100);
    assert_eq!(sent.mtime_ns, 42);
}

#[test]
fn a_commit_without_mtime_uses_the_current_time() {
    let inode = inode();
    let (sent, time_ns) = finalize_commit(&CommitRequest::default(), &inode, 100);
    assert_eq!((sent.mtime_ns, time_ns), (0, 100));
}
