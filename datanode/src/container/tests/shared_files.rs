//! Sharing block files with local clients.

use std::io::Read;
use std::os::fd::OwnedFd;
use std::sync::mpsc;

use super::*;
use crate::container::shared_files::{MIN_SHARED_LEN, ShareState};

const LEN: usize = MIN_SHARED_LEN as usize + 1000;
const CLIENT: u64 = 7;

fn share_request() -> ShareRequest {
    ShareRequest {
        local: 1,
        length: LEN as u64,
        bcsid: 1,
        verified: false,
    }
}

/// Returns a container with one committed, finished block.
fn with_block(fixture: &Fixture) -> (Arc<Container>, Vec<u8>) {
    let (container, bytes) = (fixture.container(), data(LEN, 3));
    put(&container, 1, 1, 0, &bytes);
    container.finish_block(1);
    (container, bytes)
}

fn bytes_of(shared: &dyn ozone_common::disk::DiskFile) -> Vec<u8> {
    let own: OwnedFd = shared.descriptor().unwrap().try_clone_to_owned().unwrap();
    let mut file = std::fs::File::from(own);
    let mut bytes = Vec::new();
    std::io::Seek::rewind(&mut file).unwrap();
    file.read_to_end(&mut bytes).unwrap();
    bytes
}

#[test]
fn a_block_with_a_short_circuit_writer_is_not_shared() {
    let fixture = Fixture::real();
    let (container, _) = with_block(&fixture);
    let verified = ShareRequest {
        verified: true,
        ..share_request()
    };
    container.share_for_write(1).unwrap();
    // The first call clears the used flag, the second closes the block.
    container.close_idle_blocks();
    container.close_idle_blocks();
    assert!(container.share(&verified, CLIENT).is_err());
    container.finish_block(1);
    container.share(&verified, CLIENT).unwrap();
    assert!(
        container.share_for_write(1).is_err(),
        "a reader holds the file"
    );
}

#[test]
fn a_block_verified_by_the_client_is_shared() {
    let fixture = Fixture::real();
    let (container, bytes) = with_block(&fixture);
    let verified = ShareRequest {
        verified: true,
        ..share_request()
    };
    let shared = container.share(&verified, CLIENT).unwrap();
    assert!(bytes_of(&*shared) == bytes);
}

#[test]
fn only_fully_verified_blocks_are_shared() {
    let fixture = Fixture::real();
    let (container, bytes) = with_block(&fixture);
    let refused = container.share(&share_request(), CLIENT).unwrap_err();
    assert!(refused.unverified, "{refused:?}");
    let half = LEN as u64 / 2;
    read(&container, 1, (half, None)).unwrap();
    assert!(container.share(&share_request(), CLIENT).is_err());
    read(&container, 1, (0, Some(half))).unwrap();
    let shared = container.share(&share_request(), CLIENT).unwrap();
    assert!(bytes_of(&*shared) == bytes);
    let shorter = ShareRequest {
        length: half,
        ..share_request()
    };
    let refused = container.share(&shorter, CLIENT).unwrap_err();
    assert!(!refused.unverified, "{refused:?}");
}

#[test]
fn a_block_has_at_most_one_share() {
    let fixture = Fixture::real();
    let (container, bytes) = with_block(&fixture);
    read(&container, 1, (0, None)).unwrap();
    container.share(&share_request(), CLIENT).unwrap();
    assert!(container.share(&share_request(), CLIENT + 1).is_err());
    assert!(
        container.share(&share_request(), CLIENT).is_err(),
        "same client"
    );
    let more = chunk_of(LEN as u64, b"more");
    container.release_share(1, CLIENT + 1);
    assert!(container.share(&share_request(), CLIENT + 1).is_err());
    container.release_share(1, CLIENT);
    container.share(&share_request(), CLIENT + 1).unwrap();
    container.release_share(1, CLIENT + 1);
    container.write_chunk(1, &more, b"more").unwrap();
    assert!(
        container.share(&share_request(), CLIENT).is_err(),
        "the block is being written"
    );
    assert!(read(&container, 1, (0, None)).unwrap() == bytes);
}

#[test]
fn a_shared_block_is_copied_on_write() {
    let fixture = Fixture::real();
    let (container, bytes) = with_block(&fixture);
    read(&container, 1, (0, None)).unwrap();
    let shared = container.share(&share_request(), CLIENT).unwrap();
    put(&container, 1, 2, LEN as u64, b"more");
    assert!(bytes_of(&*shared) == bytes);
    let all = [&bytes, &b"more"[..]].concat();
    assert!(read(&container, 1, (0, None)).unwrap() == all);
    container.detach(1, CLIENT).unwrap();
    assert!(read(&container, 1, (0, None)).unwrap() == all);
}

#[test]
fn writes_to_a_detached_file_do_not_affect_the_block() {
    let mut fixture = Fixture::real();
    let (container, bytes) = with_block(&fixture);
    read(&container, 1, (0, None)).unwrap();
    let shared = container.share(&share_request(), CLIENT).unwrap();
    assert!(container.detach(1, CLIENT + 1).is_err());
    container.detach(1, CLIENT).unwrap();
    let path = format!(
        "/proc/self/fd/{}",
        std::os::fd::AsRawFd::as_raw_fd(&shared.descriptor().unwrap())
    );
    std::fs::write(path, b"changed").unwrap();
    assert_eq!(bytes_of(&*shared), b"changed");
    assert!(read(&container, 1, (0, None)).unwrap() == bytes);
    let again = container.share(&share_request(), CLIENT).unwrap();
    assert!(bytes_of(&*again) == bytes);
    drop((again, container));
    fixture.restart();
    assert!(read(&fixture.container(), 1, (0, None)).unwrap() == bytes);
}

#[test]
fn detach_waits_for_running_reads() {
    let fixture = Fixture::real();
    let (container, _) = with_block(&fixture);
    read(&container, 1, (0, None)).unwrap();
    container.share(&share_request(), CLIENT).unwrap();
    let row = container.readable_block(1, 0).unwrap();
    let plan = container.plan_read(1, row, (0, None), 4096).unwrap();
    let (done, taken) = mpsc::channel();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            container.detach(1, CLIENT).unwrap();
            done.send(()).unwrap();
        });
        // After the move, new reads use the copy while the plan still holds the old file.
        while container.shared_files.is_shared(1) {
            std::thread::yield_now();
        }
        assert!(taken.try_recv().is_err());
        plan.read(&container, 0).unwrap();
        drop(plan);
        taken.recv().unwrap();
    });
}

#[test]
fn a_block_released_during_a_move_rejects_writes_until_the_move_ends() {
    let fixture = Fixture::real();
    let (container, _) = with_block(&fixture);
    read(&container, 1, (0, None)).unwrap();
    container.share(&share_request(), CLIENT).unwrap();
    assert!(container.shared_files.begin_move(1));
    container.release_share(1, CLIENT);
    assert!(container.share_for_write(1).is_err());
    container.shared_files.end_move(1, ShareState::Moved);
    container.share_for_write(1).unwrap();
}

#[test]
fn a_deleted_block_is_detached_without_a_copy() {
    let fixture = Fixture::real();
    let (container, bytes) = with_block(&fixture);
    read(&container, 1, (0, None)).unwrap();
    let shared = container.share(&share_request(), CLIENT).unwrap();
    container.delete_blocks(1, &[1]).unwrap();
    container.detach(1, CLIENT).unwrap();
    assert!(bytes_of(&*shared) == bytes);
    assert_eq!(container.layout.list_blocks().unwrap(), [0; 0]);
}

#[test]
fn detected_damage_invalidates_verified_ranges() {
    let fixture = Fixture::real();
    let (container, _) = with_block(&fixture);
    read(&container, 1, (0, None)).unwrap();
    let file = container.layout.create_block(1).unwrap();
    file.write_at(b"\0\0\0\0", 5000).unwrap();
    let error = read(&container, 1, (4096, Some(4096))).unwrap_err();
    assert_eq!(error.code, Code::ChecksumMismatch);
    let chunk = container.chunks(1).unwrap().remove(0);
    assert!(!container.check_chunk(1, &chunk).unwrap());
    assert!(container.share(&share_request(), CLIENT).is_err());
}

/// Counts this process's open descriptors of deleted files under `dir`.
fn open_deleted_files(dir: &std::path::Path) -> usize {
    let links = std::fs::read_dir("/proc/self/fd").unwrap();
    let targets = links.filter_map(|link| std::fs::read_link(link.unwrap().path()).ok());
    targets
        .filter(|target| target.starts_with(dir) && target.to_string_lossy().ends_with("(deleted)"))
        .count()
}

#[test]
fn deleting_a_block_closes_its_cached_file() {
    let fixture = Fixture::real();
    let (container, _) = with_block(&fixture);
    read(&container, 1, (0, None)).unwrap();
    container.delete_blocks(1, &[1]).unwrap();
    assert_eq!(open_deleted_files(&container.dir), 0);
    assert!(read(&container, 1, (0, None)).is_err());
}

#[test]
fn moving_a_block_closes_its_cached_file() {
    let fixture = Fixture::real();
    let (container, bytes) = with_block(&fixture);
    read(&container, 1, (0, None)).unwrap();
    let shared = container.share(&share_request(), CLIENT).unwrap();
    container.detach(1, CLIENT).unwrap();
    drop(shared);
    assert!(read(&container, 1, (0, None)).unwrap() == bytes);
    assert_eq!(
        open_deleted_files(&container.dir),
        0,
        "the old file is closed"
    );
}
