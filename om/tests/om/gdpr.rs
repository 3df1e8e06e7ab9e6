//! The secrets of GDPR buckets in the OM's tables.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ozone_om::state::{gdpr, namespace};
use ozone_om::store::checkpoints::Defragmenter;
use ozone_om::tables;
use ozone_proto::bucket::gdpr_flag;
use ozone_proto::encryption::Suite;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{DirRef, Extent, InodeKind, OpenHolders, Secret};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{BucketInfo, CreateBucketRequest, DeleteBucketRequest, Status};

use crate::snapshots::ageing::{run_defragmenter, snapshot};
use crate::support::{Om, extent, id, unlink};

const KEY_BYTES: [u8; 8] = *b"the key!";

pub(crate) fn create_gdpr_bucket(om: &mut Om) -> DirRef {
    let bucket_info = BucketInfo {
        volume_name: "vol".to_owned(),
        bucket_name: "gdpr".to_owned(),
        metadata: vec![gdpr_flag()],
        ..Default::default()
    };
    let create = Body::CreateBucketRequest(CreateBucketRequest { bucket_info });
    assert_eq!(om.call(create).status(), Status::Ok);
    namespace::root_of(&*om.state.store().unwrap(), "vol", "gdpr").unwrap()
}

/// Returns 100 bytes at the same offset of the file and of block 1.
fn encrypted(offset: u64, shift: u64) -> Extent {
    let mut extent = extent(offset, 100, 1, offset);
    if let Some(Source::Block(block)) = &mut extent.source {
        let secret = Secret::generate(|| u64::from_le_bytes(KEY_BYTES));
        block.secret = Some(secret.moved(shift, 0));
    }
    extent
}

fn holds_key(om: &Om) -> bool {
    let mut rows = om.dump().into_values().flatten();
    rows.any(|(_, value)| value.windows(8).any(|bytes| bytes == KEY_BYTES))
}

#[test]
fn only_a_gdpr_bucket_takes_encrypted_blocks_and_it_takes_no_others() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (plain, session) = om.bucket();
    let gdpr = create_gdpr_bucket(&mut om);
    om.block(session, 1);
    for (root, wrong) in [(plain, encrypted(0, 0)), (gdpr, extent(0, 100, 1, 0))] {
        let file = om.create(root, "file", InodeKind::File);
        let refused = om.commit(&file, session, vec![wrong]);
        assert_eq!(refused.status(), Status::NotSupportedOperation);
    }
}

#[test]
fn extents_merge_only_under_one_secret_and_deletion_drops_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (_, session) = om.bucket();
    let root = create_gdpr_bucket(&mut om);
    om.block(session, 1);
    let file = om.create(root, "file", InodeKind::File);
    let extents = vec![encrypted(0, 0), encrypted(100, 0), encrypted(200, 1)];
    let committed = om.commit(&file, session, extents);
    assert_eq!(committed.status(), Status::Ok);
    let reply = prost::Message::encode_to_vec(&committed);
    assert!(!reply.windows(8).any(|bytes| bytes == KEY_BYTES));
    let found = namespace::child(&*om.state.store().unwrap(), &root, b"file");
    let stored = found.unwrap().unwrap().row.extents;
    let lengths: Vec<_> = stored.iter().map(|extent| extent.length).collect();
    assert_eq!(lengths, [200, 100]);
    assert!(holds_key(&om));
    let no_holders = OpenHolders {
        object_id: id(&file),
        sessions: Vec::new(),
    };
    let removed = om.call(unlink(root, "file", false, Some(no_holders)));
    assert_eq!(removed.status(), Status::Ok);
    assert!(!holds_key(&om));
}

#[test]
fn the_purge_of_a_file_with_authentication_tags_frees_its_block() {
    const LENGTH: u64 = 200_000;
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (_, session) = om.bucket();
    let root = create_gdpr_bucket(&mut om);
    om.block(session, 1);
    let file = om.create(root, "file", InodeKind::File);
    let mut whole = extent(0, LENGTH, 1, 0);
    if let Some(Source::Block(block)) = &mut whole.source {
        let secret = Secret::generate(|| u64::from_le_bytes(KEY_BYTES));
        block.secret = Some(secret.for_run(Suite::Authenticated, 0, 0, LENGTH));
    }
    assert_eq!(om.commit(&file, session, vec![whole]).status(), Status::Ok);
    om.release(session, 1);
    let no_holders = OpenHolders {
        object_id: id(&file),
        sessions: Vec::new(),
    };
    let removed = om.call(unlink(root, "file", false, Some(no_holders)));
    assert_eq!(removed.status(), Status::Ok);
    assert!(!holds_key(&om));
    om.purge();
    assert!(om.keys(tables::BLOCK_REF).is_empty());
    assert_eq!(om.keys(tables::FREED_BLOCK).len(), 1);
}

/// Returns the files in or below `path` that have the key. Compression leaves its first occurrence in a block as it is.
fn files_with_key(path: &Path) -> Vec<PathBuf> {
    if let Ok(entries) = std::fs::read_dir(path) {
        return Vec::from_iter(entries.flatten().flat_map(|it| files_with_key(&it.path())));
    }
    let content = std::fs::read(path).unwrap_or_default();
    let has_key = content.windows(8).any(|it| it == KEY_BYTES);
    Vec::from_iter(has_key.then(|| path.to_owned()))
}

#[test]
fn an_erasure_removes_a_secret_from_the_files_and_from_the_snapshots_of_other_buckets() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (_, session) = om.bucket();
    let is_needed =
        |om: &Om, now_ms| gdpr::needs_erasure(&*om.state.store().unwrap(), now_ms).unwrap();
    assert!(!is_needed(&om, 0));
    let root = create_gdpr_bucket(&mut om);
    assert!(is_needed(&om, u64::MAX));
    om.block(session, 1);
    let file = om.create(root, "file", InodeKind::File);
    om.commit(&file, session, vec![encrypted(0, 0)]);
    snapshot(&mut om, 0);
    let no_holders = OpenHolders {
        object_id: id(&file),
        sessions: Vec::new(),
    };
    om.call(unlink(root, "file", false, Some(no_holders)));
    om.purge();
    let removed = om.call(Body::DeleteBucketRequest(DeleteBucketRequest {
        volume_name: "vol".into(),
        bucket_name: "gdpr".into(),
    }));
    assert_eq!(removed.status(), Status::Ok);
    assert!(is_needed(&om, 0) && !is_needed(&om, u64::MAX));
    run_defragmenter(&om);
    assert!(!files_with_key(&dir.path().join("om.db/snapshots")).is_empty());

    let store = om.state.store().unwrap();
    let erased = Defragmenter::default().erase(&store.db, &om.state.checkpoints, &mut |_| true);
    assert!(erased.unwrap());
    // RocksDB deletes the inputs of a compaction on its own thread.
    let deadline = Instant::now() + Duration::from_secs(30);
    while let [file, ..] = &files_with_key(dir.path())[..] {
        let kept = (holds_key(&om), file.display());
        assert!(Instant::now() < deadline, "{kept:?}");
        std::thread::yield_now();
    }
}
