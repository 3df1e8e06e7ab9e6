//! Deletion of blocks and containers.

use super::*;

#[test]
fn replayed_commits_change_nothing_even_after_a_deletion() {
    let mut fixture = Fixture::real();
    let container = fixture.container();
    let bytes = data(3_000, 1);
    put(&container, 7, 5, 0, &bytes);
    let again = commit(7, 5, &[chunk_of(0, &bytes)]);
    assert_eq!(container.commit(&again).unwrap().length, 3_000);
    assert_eq!(container.delete_blocks(1, &[7]).unwrap(), 3_000);
    drop(container);
    fixture.restart();
    let container = fixture.container();
    container.commit(&again).unwrap();
    assert_eq!(container.block(7).unwrap(), None);
    assert_eq!(
        container.counters(),
        Counters {
            blocks: 0,
            bytes: 0,
            bcsid: 5,
            delete_tx: 1,
            trimmed: 0,
            tombstones: 1
        }
    );
}

#[test]
fn a_late_commit_does_not_resurrect_a_deleted_block() {
    let mut fixture = Fixture::real();
    let bytes = data(3_000, 1);
    let late = commit(7, 5, &[chunk_of(0, &bytes)]);
    fixture.container().delete_blocks(1, &[7]).unwrap();
    fixture.restart();
    let container = fixture.container();
    let refused = container.write_chunk(7, &late.chunks[0], &bytes);
    assert_eq!(refused.unwrap_err().code, Code::NoSuchBlock);
    let refused = container.commit(&late).unwrap_err();
    assert_eq!(refused.code, Code::NoSuchBlock);
    assert_eq!(container.block(7).unwrap(), None);
    assert!(container.incomplete_blocks().is_empty());
    let counters = container.counters();
    assert_eq!(
        (counters.blocks, counters.bcsid),
        (0, 5),
        "the counters match the other replicas"
    );
    container.close(State::Closed).unwrap();
    assert!(
        !container.db().was_deleted(1, 7).unwrap(),
        "closing removes the tombstone"
    );
}

#[test]
fn no_block_is_deleted_during_an_export() {
    let fixture = Fixture::real();
    let container = fixture.container();
    put(&container, 7, 1, 0, b"x");
    let export = container.begin_export();
    assert!(container.delete_blocks(1, &[7]).is_err());
    drop(export);
    assert_eq!(container.delete_blocks(1, &[7]).unwrap(), 1);
}

#[test]
fn deletion_frees_bytes_of_open_containers_and_finishes_after_a_crash() {
    let mut fixture = Fixture::real();
    let bytes = data(3_000, 1);
    {
        let container = fixture.container();
        put(&container, 7, 1, 0, &bytes);
        put(&container, 8, 2, 0, &bytes);
        let mut change = crate::rows::Change::new(1);
        change.delete_block(8, &container.chunks(8).unwrap());
        change.put_deletion(4, &[8]);
        container.db().write(change, true).unwrap();
    }
    let file = block_file(&fixture, 8);
    assert!(file.exists());
    fixture.restart();
    assert!(!file.exists(), "startup finishes the interrupted deletion");
    let container = fixture.container();
    assert_eq!(container.delete_blocks(5, &[7]).unwrap(), 3_000);
    assert_eq!(container.delete_blocks(5, &[7]).unwrap(), 0);
    assert!(!block_file(&fixture, 7).exists());
    assert_eq!(
        read(&container, 7, (0, None)).unwrap_err().code,
        Code::NoSuchBlock
    );
}

#[test]
fn deleting_an_open_or_non_empty_container_requires_force() {
    let mut fixture = Fixture::real();
    put(&fixture.container(), 7, 1, 0, &data(10, 1));
    let dir = fixture.container().dir.clone();
    assert_eq!(
        fixture.set.delete(1, false).unwrap_err().code,
        Code::DeleteOnOpenContainer
    );
    fixture.container().close(State::Closed).unwrap();
    assert_eq!(
        fixture.set.delete(1, false).unwrap_err().code,
        Code::DeleteOnNonEmptyContainer
    );
    fixture.set.delete(1, true).unwrap();
    assert!(!dir.exists());
    assert_eq!(
        fixture.set.changes_since(0).0[0].state(),
        ReplicaState::ReplicaDeleted
    );
    fixture.restart();
    assert!(fixture.set.find(1).is_none());
    assert_eq!(fixture.container().counters(), Counters::default());
}

#[test]
fn a_container_with_orphan_files_is_not_empty() {
    let mut fixture = Fixture::real();
    let container = fixture.container();
    let bytes = data(5000, 1);
    let chunk = chunk_of(0, &bytes);
    container.write_chunk(7, &chunk, &bytes).unwrap();
    drop(container);
    fixture.restart();
    let container = fixture.container();
    assert_eq!(container.counters().blocks, 0);
    assert!(!container.report().empty);
    assert!(container.destroy(false).is_err());
    container.delete_blocks(1, &[7]).unwrap();
    assert!(container.report().empty);
    container.destroy(false).unwrap();
}

#[test]
fn operations_on_a_deleted_container_affect_neither_the_volume_nor_its_replacement() {
    let fixture = Fixture::real();
    let late = fixture.container();
    let bytes = data(3_000, 1);
    put(&late, 7, 1, 0, &bytes);
    let chunk = late.chunks(7).unwrap().remove(0);
    late.delete_blocks(1, &[7]).unwrap();
    late.close(State::Closed).unwrap();
    fixture.set.delete(1, false).unwrap();
    let run_stale_operations = || {
        let codes = [
            late.delete_blocks(2, &[7]).unwrap_err().code,
            late.set_scanned(5).unwrap_err().code,
            late.store_fetched(7, &chunk, &bytes).unwrap_err().code,
            late.finish_repair(7).unwrap_err().code,
        ];
        assert_eq!(codes, [Code::ContainerNotFound; 4]);
        assert!(
            late.check_chunk(7, &chunk).unwrap(),
            "a deleted block is not damaged"
        );
        assert_eq!(late.volume().failure(), None);
    };
    run_stale_operations();
    assert!(!late.volume().db().any(1).unwrap());
    assert!(!late.dir.exists());
    let recreated = fixture.container();
    put(&recreated, 7, 1, 0, &bytes);
    let (counters, descriptor) = (recreated.counters(), recreated.descriptor());
    run_stale_operations();
    assert_eq!(late.db().counters(1).unwrap(), counters);
    assert!(late.db().deletions(1).unwrap().is_empty());
    assert_eq!(recreated.descriptor(), descriptor);
    assert_eq!(read(&recreated, 7, (0, None)).unwrap(), bytes);
    assert!(recreated.incomplete_blocks().is_empty());
}

#[test]
fn a_block_listed_twice_in_a_deletion_is_counted_once() {
    let fixture = Fixture::real();
    let container = fixture.container();
    put(&container, 7, 1, 0, b"x");
    put(&container, 8, 2, 0, b"y");
    assert_eq!(container.delete_blocks(1, &[7, 7]).unwrap(), 1);
    let counters = container.counters();
    assert_eq!((counters.blocks, counters.bytes), (1, 1));
    assert!(!container.report().empty);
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
    let container = fixture.container();
    put(&container, 1, 1, 0, &data(5000, 3));
    container.finish_block(1);
    read(&container, 1, (0, None)).unwrap();
    container.delete_blocks(1, &[1]).unwrap();
    assert_eq!(open_deleted_files(&container.dir), 0);
    assert!(read(&container, 1, (0, None)).is_err());
}
