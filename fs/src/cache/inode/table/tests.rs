use std::time::Duration;

use ozone_common::clock::ManualClock;

use super::*;
use crate::cache::inode::children_of;

const BUCKET: wire::DirRef = wire::DirRef {
    volume_id: 2,
    bucket_id: 3,
    parent_id: 3,
    snapshot: 0,
};

fn table() -> InodeTable {
    let root = wire::InodeRow {
        object_id: ROOT,
        mode: 0o755,
        ..Default::default()
    };
    let leases = Leases::new(Arc::new(ManualClock::new(0)));
    leases.renewed(Duration::from_secs(3600));
    InodeTable::new(root, Arc::new(leases), Default::default())
}

fn insert(table: &InodeTable, found: wire::Inode, issued: RequestEpoch) -> Arc<Inode> {
    table.insert(found, issued).unwrap()
}

fn inode(name: &'static str, id: u64, update_id: u64) -> wire::Inode {
    let location = wire::InodeRef {
        dir: Some(BUCKET),
        name: Bytes::from_static(name.as_bytes()),
        object_id: id,
    };
    let row = wire::InodeRow {
        object_id: id,
        update_id,
        nlink: 1,
        ..Default::default()
    };
    wire::Inode {
        r#ref: Some(location),
        row: Some(row),
        leased: true,
        ..Default::default()
    }
}

fn name_of(inode: &Inode) -> Vec<u8> {
    inode.reference().name.to_vec()
}

#[test]
fn children_follow_the_levels_of_the_tree() {
    let volume = children_of(&ROOT_DIR, 2);
    assert_eq!(
        volume,
        wire::DirRef {
            volume_id: 2,
            bucket_id: 0,
            parent_id: 2,
            snapshot: 0
        }
    );
    let bucket = children_of(&volume, 3);
    assert_eq!(bucket, BUCKET);
    let directory = children_of(&bucket, 9);
    assert_eq!(
        directory,
        wire::DirRef {
            volume_id: 2,
            bucket_id: 3,
            parent_id: 9,
            snapshot: 0
        }
    );
    assert_eq!(children_of(&directory, 10).parent_id, 10);
    assert_eq!(children_of(&ROOT_DIR, ROOT), ROOT_DIR);
}

#[test]
fn an_inode_stays_cached_while_it_is_referenced() {
    let table = table();
    for _ in 0..3 {
        table
            .insert(inode("a", 7, 1), table.request_epoch())
            .unwrap();
    }
    table.forget(7, 2);
    let cached = table.get(7).unwrap();
    cached.add_handle(false);
    cached.add_handle(false);
    table.forget(7, 1);
    assert!(table.peek(7).is_some());
    assert_eq!(cached.drop_handle(), 1);
    assert!(!cached.needs_release());
    assert_eq!(cached.drop_handle(), 0);
    table.drop_unused(7);
    assert!(cached.needs_release() && table.peek(7).is_some());
    cached.released();
    table.drop_unused(7);
    assert!(table.get(7).err().unwrap().is(Errno::ESTALE));
}

#[test]
fn a_file_that_is_unlinked_during_its_release_needs_another() {
    let table = table();
    let cached = insert(&table, inode("a", 7, 1), table.request_epoch());
    cached.begin_release();
    table.mark_open_at_om(7);
    cached.released();
    assert!(cached.needs_release());
    cached.begin_release();
    cached.released();
    assert!(!cached.needs_release());
}

#[test]
fn a_retried_create_keeps_the_file_open() {
    let table = table();
    let cached = insert(&table, inode("a", 7, 1), table.request_epoch());
    cached.mark_create_queued();
    cached.add_handle(false);
    assert!(cached.mark_create_sent(), "open while it is sent");
    cached.drop_handle();
    assert!(cached.mark_create_sent() && cached.needs_release());

    let closed = insert(&table, inode("b", 8, 1), table.request_epoch());
    closed.mark_create_queued();
    closed.add_handle(false);
    closed.drop_handle();
    assert!(!closed.mark_create_sent() && !closed.needs_release());
}

#[test]
fn a_commit_after_a_lease_lapse_keeps_no_pages() {
    let table = table();
    let cached = insert(&table, inode("a", 7, 1), table.request_epoch());
    cached.cache(10);
    let issued = table.request_epoch();
    cached.advance_cached(issued, Some(11));
    assert_eq!(cached.cached(), Some(11));
    table.leases.invalidate_all();
    cached.advance_cached(issued, Some(12));
    assert_eq!(cached.cached(), None, "leases lapsed during the commit");

    cached.cache(12);
    table.leases.invalidate_all();
    cached.advance_cached(table.request_epoch(), Some(13));
    assert_eq!(cached.cached(), None, "leases lapsed before the commit");
}

#[test]
fn eviction_drops_the_oldest_inodes_and_returns_those_that_the_kernel_holds() {
    let table = table();
    let entry = |id: u64| {
        let mut entry = inode("a", 7, 1);
        entry.r#ref.as_mut().unwrap().object_id = id;
        entry
    };
    let issued = table.request_epoch();
    table.insert(entry(100), issued).unwrap();
    for id in 101..104 {
        table.insert_unreferenced(entry(id), issued).unwrap();
    }
    table.lookup_leased(101).unwrap();
    assert_eq!(table.evict_oldest(2), [ROOT, 100]);
    assert!(table.peek(102).is_none() && table.peek(103).is_some());
}

#[test]
fn the_root_is_never_evicted() {
    let table = table();
    table.forget(ROOT, 100);
    assert_eq!(table.get(ROOT).unwrap().children(), ROOT_DIR);
}

#[test]
fn a_stale_reply_does_not_undo_a_rename() {
    let table = table();
    let cached = insert(&table, inode("a", 7, 1), table.request_epoch());
    let issued = table.request_epoch();
    table.moved(7, BUCKET, Bytes::from_static(b"b"));
    table.insert(inode("a", 7, 1), issued).unwrap();
    assert_eq!(name_of(&cached), b"b");
    table
        .insert(inode("c", 7, 2), table.request_epoch())
        .unwrap();
    assert_eq!(name_of(&cached), b"c");
}

#[test]
fn an_older_row_does_not_replace_a_newer_one() {
    let table = table();
    let cached = insert(&table, inode("a", 7, 5), table.request_epoch());
    let row = |update_id, size| wire::Inode {
        row: Some(wire::InodeRow {
            update_id,
            size,
            ..Default::default()
        }),
        ..Default::default()
    };
    cached.update_from_read(row(4, 1), table.request_epoch());
    assert_eq!(cached.attr().size, 0);
    cached.update_from_read(row(6, 2), table.request_epoch());
    assert_eq!(cached.attr().size, 2);
}

#[test]
fn a_stale_reply_does_not_undo_a_change() {
    let table = table();
    let cached = insert(&table, inode("a", 7, 5), table.request_epoch());
    let row = |update_id, size| wire::Inode {
        row: Some(wire::InodeRow {
            update_id,
            size,
            ..Default::default()
        }),
        ..Default::default()
    };
    let issued = cached.request_epoch();
    cached.update_from_change(row(5, 100), cached.request_epoch());
    cached.update_from_read(row(5, 0), issued);
    assert_eq!(cached.attr().size, 100);
    cached.update_from_read(row(6, 200), issued);
    assert_eq!(cached.attr().size, 200);
}

#[test]
fn an_unlinked_inode_has_no_links() {
    let table = table();
    let cached = insert(&table, inode("a", 7, 1), table.request_epoch());
    table.record_unlink(7, 1);
    assert!(!cached.is_unlinked());
    table.record_unlink(7, 0);
    assert!(cached.is_unlinked());
    assert_eq!(cached.attr().nlink, 0);
    assert!(!cached.is_at(&BUCKET, b"a"));
}

#[test]
fn pages_are_kept_only_while_the_extents_are_the_same() {
    let table = table();
    let cached = insert(&table, inode("a", 7, 1), table.request_epoch());
    assert!(!cached.cache(10));
    assert!(cached.cache(10));
    assert!(!cached.cache(11));
    cached.set_cached(None);
    assert!(!cached.cache(11));
}

#[test]
fn a_remote_write_leaves_the_size_stale_until_reported() {
    let table = table();
    let cached = insert(&table, inode("a", 7, 1), table.request_epoch());
    cached.mark_size_reported();
    cached.cache(cached.with_row(|row| row.data_version));
    assert!(!cached.has_unreported_size());
    let mut longer = inode("a", 7, 2);
    longer.row.as_mut().unwrap().data_version += 1;
    cached.update_from_read(longer, table.request_epoch());
    assert!(cached.has_unreported_size());
    cached.mark_size_reported();
    assert!(!cached.has_unreported_size());
}

#[test]
fn a_row_stays_leased_until_invalidated() {
    let table = table();
    let issued = table.request_epoch();
    let cached = insert(&table, inode("a", 7, 1), issued);
    assert!(cached.is_leased());
    assert!(table.lookup_leased(7).is_some());
    table.invalidate(7);
    assert!(!cached.is_leased());
    assert!(table.lookup_leased(7).is_none());
    cached.update_from_read(inode("a", 7, 1), issued);
    assert!(!cached.is_leased(), "the reply predates the change");
    cached.update_from_read(inode("a", 7, 2), table.request_epoch());
    assert!(cached.is_leased());
}

#[test]
fn a_reply_older_than_an_invalidation_grants_no_lease() {
    let table = table();
    let issued = table.request_epoch();
    table.invalidate(7);
    assert!(!insert(&table, inode("a", 7, 1), issued).is_leased());
}

#[test]
fn the_second_of_two_overtaken_replies_grants_no_lease() {
    let table = table();
    let issued = table.request_epoch();
    table.invalidate(7);
    insert(&table, inode("a", 7, 1), issued);
    assert!(!insert(&table, inode("a", 7, 1), issued).is_leased());
}

#[test]
fn a_rename_invalidates_the_cached_row() {
    let table = table();
    let cached = insert(&table, inode("a", 7, 1), table.request_epoch());
    table.moved(7, BUCKET, Bytes::from_static(b"b"));
    assert!(!cached.is_leased());
}

#[test]
fn a_read_reply_does_not_undo_a_queued_change() {
    let table = table();
    let cached = insert(&table, inode("f", 7, 5), table.request_epoch());
    cached.apply_queued_change(|row| row.mode = 0o600);
    let issued = cached.request_epoch();
    cached.update_from_read(inode("f", 7, 6), issued);
    assert_eq!(cached.attr().mode, 0o600);
    assert!(cached.has_queued_changes());
    let mut reply = inode("f", 7, 8);
    reply.row.as_mut().unwrap().mode = 0o600;
    cached.complete_queued_change(Some(reply), cached.request_epoch());
    assert!(!cached.has_queued_changes());
    assert_eq!(cached.with_row(|row| row.update_id), 8);
}

#[test]
fn a_commit_reply_updates_content_despite_queued_changes() {
    let table = table();
    let cached = insert(&table, inode("f", 7, 5), table.request_epoch());
    cached.apply_queued_change(|_| ());
    cached.apply_queued_change(|row| row.mode = 0o600);
    let mut committed = inode("f", 7, 6);
    committed.row.as_mut().unwrap().size = 100;
    cached.complete_queued_change(Some(committed), cached.request_epoch());
    assert_eq!((cached.attr().size, cached.attr().mode), (100, 0o600));
}

#[test]
fn an_inode_with_queued_changes_survives_forget() {
    let table = table();
    let created = insert(&table, inode("f", 7, 0), table.request_epoch());
    created.mark_create_queued();
    assert!(created.is_create_unsent());
    table.forget(7, 1);
    assert!(table.peek(7).is_some());
    assert!(!created.mark_create_sent(), "the file is not open");
    created.complete_queued_change(Some(inode("f", 7, 9)), table.request_epoch());
    table.drop_unused(7);
    assert!(table.peek(7).is_none());
}

#[test]
fn a_read_that_a_batch_overtook_does_not_undo_a_queued_change() {
    let table = table();
    let dir = insert(&table, inode("a", 7, 5), table.request_epoch());
    dir.apply_queued_entry_change(0, 42);
    let issued = dir.request_epoch();
    dir.complete_queued_change(None, issued);
    dir.update_from_read(inode("a", 7, 6), issued);
    assert_eq!(dir.attr().mtime_ns, 42);
}

#[test]
fn an_evicted_inode_does_not_replace_the_record_of_its_next_copy() {
    let ledger = Ledger::open(Arc::new(tempfile::tempfile().unwrap())).unwrap();
    let start = || InodeTable::new(Default::default(), table().leases, ledger.clone());
    let first = start();
    let evicted = insert(&first, inode("file", 10, 1), first.request_epoch());
    first.forget(10, 1);
    insert(&first, inode("file", 10, 1), first.request_epoch());
    evicted.undo_queued_unlink();
    let next = start();
    next.restore();
    next.drop_unused(10);
    assert!(next.peek(10).is_some());
}
