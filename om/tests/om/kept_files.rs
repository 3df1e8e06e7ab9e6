//! The deleted and replaced files that a bucket keeps.

use ozone_kv::Keys;
use ozone_model::{ContentUsage, Redundancy};
use ozone_om::state::content::etag;
use ozone_om::state::namespace;
use ozone_om::state::namespace::kept_files::space::{Census, Tally};
use ozone_om::state::namespace::kept_files::{self, MAX_PER_PATH, losses, surplus};
use ozone_om::state::usage::kept;
use ozone_om::tables;
use ozone_om_schema::{FileId, KeptFileKey};
use ozone_proto::bucket::gdpr_flag;
use ozone_proto::hdds::KeyValue;
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{
    BucketInfo, CopiedKey, CopyKeyRequest, CreateBucketRequest, DeleteBucketRequest,
    DeleteKeyRequest, KeyArgs, PutKeyRequest, SetUserRequest, Status,
};
use ozone_proto::settings::{SetBucketSettingRequest, SettingKind, Undelete};

use crate::fixture::snapshot;
use crate::object_store::object_store;
use crate::objects::{self, args};
use crate::quotas::{corrections, delete_tree, raise_mode, set_quota};
use crate::support::{Om, extent, id, inline, rename, unlink};
use crate::versions::set_versioning;

pub(crate) const DAY: Undelete = Undelete {
    retention_ms: 86_400_000,
};

pub(crate) fn set(om: &mut Om, value: Option<Undelete>) -> Status {
    let request = SetBucketSettingRequest {
        volume: "vol".into(),
        bucket: "bucket".into(),
        kind: SettingKind::Undelete.into(),
        value: value.map(Into::into),
        expected: None,
    };
    om.call(Body::SetBucketSetting(request)).status()
}

/// Returns the counter of the only bucket with kept files, which must agree with the rows.
pub(crate) fn usage(om: &Om, root: DirRef) -> Amount {
    let store = om.state.store().unwrap();
    let orphans = tables::ORPHAN
        .scan(&*store, &Keys::all(), usize::MAX)
        .unwrap();
    let closed = orphans.into_iter().filter(|(_, it)| it.is_only_kept());
    let counted = Amount {
        space: closed
            .map(|(_, it)| it.inode.unwrap().content_usage().amount().space)
            .sum(),
        names: om.keys(tables::KEPT_FILE).len() as u64,
    };
    assert_eq!(kept::of_bucket(&*store, root.bucket()).unwrap(), counted);
    counted
}

/// A bucket with three copies that keeps files for a day, and no session.
struct Rig {
    pub(crate) om: Om,
    pub(crate) root: DirRef,
    _dir: tempfile::TempDir,
}

impl Rig {
    fn new(is_object_store: bool) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut om = Om::open(dir.path());
        om.default_replication = Some(Redundancy::THREE.into());
        let (root, session) = match is_object_store {
            true => (object_store(&mut om), om.open_session()),
            false => om.bucket(),
        };
        let mut it = Self {
            om,
            root,
            _dir: dir,
        };
        it.close(session);
        assert_eq!(set(&mut it.om, Some(DAY)), Status::Ok);
        it
    }

    /// Applies the request of a client.
    fn run(&mut self, body: Body) {
        self.run_as(0, body);
    }

    fn run_as(&mut self, session: u64, body: Body) -> Reply {
        let reply = self.om.call_as(session, body);
        assert_eq!(reply.status(), Status::Ok, "{}", reply.message());
        reply.body.unwrap()
    }

    fn close(&mut self, session: u64) {
        let request = CloseSessionRequest {
            session,
            ..Default::default()
        };
        assert!(self.om.call(Body::CloseSession(request)).success());
    }

    fn put(&mut self, key: &str, size: usize) {
        let key_args = KeyArgs {
            data_size: Some(size as u64),
            extents: Vec::from_iter((size > 0).then(|| inline(0, &vec![7; size]))),
            ..args(key)
        };
        self.run(Body::PutKey(PutKeyRequest { key_args }));
    }

    fn delete(&mut self, key: &str) {
        self.run(Body::DeleteKeyRequest(DeleteKeyRequest {
            key_args: args(key),
            holders: None,
            as_object: Some(true),
        }));
    }

    /// Creates a file with 100 bytes in a block of its own.
    fn file(&mut self, dir: DirRef, name: &str) -> Inode {
        let (file, session) = (
            self.om.create(dir, name, InodeKind::File),
            self.om.open_session(),
        );
        self.om.block(session, id(&file));
        assert!(
            self.om
                .commit(&file, session, vec![extent(0, 100, id(&file), 0)])
                .success()
        );
        self.close(session);
        file
    }

    fn directory(&mut self, dir: DirRef, name: &str) -> DirRef {
        dir.with_parent(ObjectId(id(&self.om.create(
            dir,
            name,
            InodeKind::Directory,
        ))))
    }

    fn link(&mut self, file: &Inode, dir: DirRef, name: &'static str) {
        self.run(Body::Link(LinkRequest {
            source: file.r#ref.clone(),
            dir: Some(dir),
            name: name.into(),
            ..Default::default()
        }));
    }

    fn truncate(&mut self, session: u64, file: &Inode, size: u64, is_emptying: bool) {
        let request = SetAttrRequest {
            r#ref: file.r#ref.clone(),
            size: Some(size),
            is_emptying,
            ..Default::default()
        };
        self.run_as(session, Body::SetAttr(request));
    }

    fn entries(&self) -> Vec<(KeptFileKey, KeptFileRow)> {
        tables::KEPT_FILE
            .scan(&*self.om.state.store().unwrap(), &Keys::all(), usize::MAX)
            .unwrap()
    }

    /// Shows a directory as `path/`, and a file as `path-size` if it was deleted or `path=size` if it was replaced.
    fn shown(&self) -> String {
        let store = self.om.state.store().unwrap();
        let show = |(key, entry): (KeptFileKey, KeptFileRow)| {
            let row = kept_files::inode(&*store, &self.root, &entry).unwrap();
            let path = String::from_utf8(key.path.0).unwrap();
            match (row.kind(), entry.is_replaced) {
                (InodeKind::Directory, _) => format!("{path}/"),
                (_, true) => format!("{path}={}", row.size),
                (_, false) => format!("{path}-{}", row.size),
            }
        };
        Vec::from_iter(self.entries().into_iter().map(show)).join(" ")
    }

    /// Returns the number of entries, and the bytes of one copy.
    fn usage(&self) -> [u64; 2] {
        assert_eq!(corrections(&self.om, self.root), []);
        let amount = usage(&self.om, self.root);
        [amount.names, amount.space / 3]
    }

    fn bucket(&self) -> BucketRow {
        namespace::bucket(&*self.om.state.store().unwrap(), "vol", "bucket").unwrap()
    }

    fn scope(&self, dir: DirRef) -> FileId {
        FileId::new(self.root.bucket(), dir.parent())
    }

    fn remove(&mut self, page: DropKeptFiles) {
        let request = PurgeRequest {
            kept_files: Some(page),
            ..Default::default()
        };
        assert!(self.om.call(Body::Purge(request)).success());
        self.om.purge();
    }

    fn expire(&mut self, cutoff_ms: i64) {
        let store = self.om.state.store().unwrap();
        self.remove(
            surplus::expired(&*store, self.scope(self.root), cutoff_ms)
                .unwrap()
                .0,
        );
    }

    fn drop_oldest(&mut self, names: u64) {
        self.make_room(Amount { space: 0, names });
    }

    fn make_room(&mut self, excess: Amount) {
        let (store, mut tally) = (self.om.state.store().unwrap(), Tally::default());
        let (scopes, space_of) = ([self.scope(self.root)], |it: &OrphanRow| {
            tally.add(&*store, it)
        });
        let page = surplus::oldest(&*store, &scopes, excess, Shortage::Space, space_of);
        self.remove(page.unwrap().0);
    }

    /// Returns the bytes of one copy that the end of all kept files would free.
    fn freeable(&self) -> u64 {
        let space = Census::default().advance(&*self.om.state.store().unwrap());
        space.unwrap().unwrap() / 3
    }

    fn copy(&mut self, from: &str, to: &str) {
        self.run(Body::CopyKey(CopyKeyRequest {
            source: args(from),
            key_args: args(to),
            ..Default::default()
        }));
    }

    fn lost(&self) -> Vec<LostNames> {
        losses::of_bucket(&*self.om.state.store().unwrap(), self.root.bucket()).unwrap()
    }

    fn give_way(&mut self, dir: DirRef) {
        let store = self.om.state.store().unwrap();
        let page = surplus::beyond_limits(&*store, &self.bucket(), self.scope(dir));
        self.remove(page.unwrap().unwrap_or_default());
    }

    fn freed_blocks(&mut self) -> usize {
        self.om.purge();
        self.om.rows(tables::FREED_BLOCK)
    }

    fn assert_no_trace(&self) {
        let om = &self.om;
        let rows = [
            om.keys(tables::KEPT_FILE),
            om.keys(tables::KEPT_AGE),
            om.keys(tables::KEPT_INODE),
            om.keys(tables::KEPT_USAGE),
            om.keys(tables::ORPHAN),
        ];
        assert_eq!(rows.map(|it| it.len()), [0; 5]);
    }
}

#[test]
fn deleted_and_replaced_keys_are_kept_until_they_expire() {
    for is_object_store in [false, true] {
        let mut it = Rig::new(is_object_store);
        for size in [0, 1, 2] {
            it.put("a", size);
        }
        let between = it.om.log.len() as i64 * 1000;
        it.delete("a");
        assert_eq!((it.shown(), it.usage()), ("a-2 a=1".into(), [2, 3]));
        assert_eq!(it.bucket().usage().amount(), Amount::default());
        it.expire(between - 1);
        assert_eq!(it.usage(), [2, 3]);
        it.expire(between);
        assert_eq!((it.shown(), it.usage()), ("a-2".into(), [1, 2]));
        it.expire(i64::MAX);
        it.assert_no_trace();
        assert_eq!(
            (it.om.rows(tables::INLINE), it.bucket().gave_way),
            (0, None)
        );
    }
}

#[test]
fn a_copy_onto_itself_keeps_the_old_file_only_if_its_content_differs() {
    for is_object_store in [false, true] {
        let mut it = Rig::new(is_object_store);
        let mut previous = None;
        for (digest, shown) in [("1", ""), ("1", ""), ("2-2", "a=1")] {
            let bucket_id = it.root.bucket_id;
            let key_args = KeyArgs {
                data_size: Some(1),
                extents: vec![inline(0, &digest.as_bytes()[..1])],
                metadata: vec![KeyValue {
                    key: etag::KEY.into(),
                    value: Some(digest.into()),
                }],
                copy_of: previous.map(|etag| Box::new(CopiedKey { bucket_id, etag })),
                ..args("a")
            };
            it.run(Body::PutKey(PutKeyRequest { key_args }));
            assert_eq!(it.shown(), shown);
            previous = Some(digest.to_owned());
        }
    }
}

#[test]
fn a_path_keeps_only_its_newest_files() {
    let mut it = Rig::new(false);
    it.put("journal2", 1);
    it.delete("journal2");
    for size in 1..=20 {
        it.put("journal", size);
        it.delete("journal");
    }
    it.om.purge();
    assert_eq!(
        it.shown(),
        "journal-20 journal-19 journal-18 journal-17 journal2-1"
    );
    assert_eq!(it.usage(), [5, 75]);
    assert_eq!(it.om.rows(tables::INLINE), MAX_PER_PATH + 1);
}

#[test]
fn a_kept_file_holds_its_blocks_but_no_request_finds_it() {
    let mut it = Rig::new(false);
    let root = it.root;
    let (old, _new) = (it.file(root, "a"), it.file(root, "b"));
    it.run(Body::Rename(rename(root, "b", root, "a")));
    assert_eq!((it.shown(), it.freed_blocks()), ("a=100".into(), 0));
    let request = SetAttrRequest {
        r#ref: old.r#ref,
        mode: Some(0o777),
        ..Default::default()
    };
    assert_eq!(it.om.call(Body::SetAttr(request)).status(), Status::Stale);
    it.expire(i64::MAX);
    assert_eq!(it.freed_blocks(), 1);
}

#[test]
fn an_open_file_outlasts_its_entry_and_counts_as_kept_only_after_its_close() {
    let mut it = Rig::new(false);
    let root = it.root;
    it.file(root, "a");
    it.file(root, "b");
    let session = it.om.open_session();
    it.run(unlink(root, "a", false, None));
    it.run(unlink(root, "b", false, None));
    assert_eq!(it.usage(), [2, 0]);
    it.drop_oldest(1);
    assert_eq!((it.shown(), it.freed_blocks()), ("b-100".into(), 0));
    it.close(session);
    assert_eq!((it.usage(), it.freed_blocks()), ([1, 100], 1));
}

#[test]
fn a_recursive_deletion_keeps_its_tree_with_its_time_and_each_directory_outlasts_its_content() {
    let mut it = Rig::new(false);
    let above = it.directory(it.root, "a");
    let top = it.directory(above, "top");
    let below = it.directory(top, "sub");
    it.directory(top, "empty");
    let file = it.file(below, "f");
    it.link(&file, top, "link");
    it.run(delete_tree("a/top"));
    let time_ms = it.om.log.len() as i64 * 1000;
    let store = it.om.state.store().unwrap();
    assert!(kept_files::is_incomplete(&*store, &it.root).unwrap());
    it.om.purge();
    it.om.purge();
    assert!(!kept_files::is_incomplete(&*store, &it.root).unwrap());
    assert_eq!(
        it.shown(),
        "a/top/ a/top/empty/ a/top/link-100 a/top/sub/ a/top/sub/f-100"
    );
    assert_eq!(it.usage(), [5, 100]);
    assert!(it.entries().iter().all(|(_, it)| it.deleted_ms == time_ms));
    let found = kept_files::directory(&*store, &it.root, below.parent()).unwrap();
    assert_eq!(found.unwrap().1.parent_id, top.parent_id);
    it.drop_oldest(3);
    assert_eq!(
        (it.shown(), it.freed_blocks()),
        ("a/top/ a/top/sub/".into(), 1)
    );
    it.drop_oldest(1);
    assert_eq!(it.shown(), "a/top/");
}

#[test]
fn the_implied_directories_of_a_key_are_kept_with_it() {
    let mut it = Rig::new(false);
    it.put("a/b/c", 1);
    it.delete("a/b/c");
    assert_eq!(it.shown(), "a/ a/b/ a/b/c-1");
    it.drop_oldest(2);
    assert_eq!(it.shown(), "a/");
}

#[test]
fn an_inode_lasts_until_the_entry_of_its_last_link_goes() {
    let mut it = Rig::new(false);
    let root = it.root;
    let file = it.file(root, "a");
    it.link(&file, root, "b");
    it.link(&file, root, "c");
    it.run(unlink(root, "a", false, None));
    it.run(unlink(root, "b", false, None));
    assert_eq!(it.usage(), [2, 0]);
    // The OM's own deletion adds no entry.
    assert!(it.om.call(unlink(root, "c", false, None)).success());
    assert_eq!((it.shown(), it.usage()), ("a-100 b-100".into(), [2, 100]));
    it.drop_oldest(1);
    assert_eq!((it.usage(), it.freed_blocks()), ([1, 100], 0));
    it.drop_oldest(1);
    assert_eq!(it.freed_blocks(), 1);
    it.assert_no_trace();
}

#[test]
fn a_truncation_to_nothing_keeps_the_whole_content_once() {
    let mut it = Rig::new(false);
    let root = it.root;
    let [a, b, c] = ["a", "b", "c"].map(|name| it.file(root, name));
    it.truncate(0, &a, 0, false);
    it.truncate(0, &a, 0, false);
    it.truncate(0, &b, 50, false);
    // A new leader repeats the request, and knows nothing of the first step.
    it.truncate(0, &c, 50, true);
    it.truncate(0, &c, 20, true);
    it.truncate(0, &c, 0, false);
    assert_eq!((it.shown(), it.usage()), ("a=100 c=100".into(), [2, 200]));
    assert_eq!(it.freed_blocks(), 0);
    it.expire(i64::MAX);
    assert_eq!(it.freed_blocks(), 2);
}

#[test]
fn a_map_that_is_too_long_to_keep_is_reported_and_ends_its_batch() {
    let mut it = Rig::new(false);
    let (file, session) = (
        it.om.create(it.root, "image", InodeKind::File),
        it.om.open_session(),
    );
    it.om.block(session, id(&file));
    for page in 0..51 {
        let at = |n: u64| (page * 1000 + n) << 14;
        let extents = (0..1000).map(|n| extent(at(n), 1, id(&file), 0));
        assert!(it.om.commit(&file, session, extents.collect()).success());
    }
    let step = crate::batch::part(batch_part::Change::SetAttr(SetAttrRequest {
        r#ref: file.r#ref.clone(),
        size: Some(1 << 40),
        is_emptying: true,
        ..Default::default()
    }));
    let batch = BatchRequest {
        parts: vec![step; 3],
        ..Default::default()
    };
    let Reply::Batch(reply) = it.run_as(session, Body::Batch(batch)) else {
        unreachable!()
    };
    assert_eq!(
        Vec::from_iter(reply.outcomes.iter().map(|it| it.status)),
        [Status::Ok as u32]
    );
    let reported = it.bucket().gave_way.unwrap();
    assert_eq!(
        (reported.count, reported.shortage()),
        (1, Shortage::Extents)
    );
}

#[test]
fn a_mount_replaces_an_object_by_emptying_it_and_not_by_appending() {
    let mut it = Rig::new(true);
    it.put("log", 3);
    let session = it.om.open_session();
    let found = namespace::child(&*it.om.state.store().unwrap(), &it.root, b"log").unwrap();
    let file = namespace::inode(&it.root, b"log", found.unwrap().row);
    let write = |it: &mut Rig, offset| {
        let commit = CommitRequest {
            r#ref: file.r#ref.clone(),
            extents: vec![inline(offset, b"abc")],
            session,
            ..Default::default()
        };
        it.run_as(session, Body::Commit(commit));
        let publish = PublishRequest {
            r#ref: file.r#ref.clone(),
            session,
            ..Default::default()
        };
        it.run_as(session, Body::Publish(publish));
    };
    write(&mut it, 3);
    assert_eq!(it.shown(), "");
    it.truncate(session, &file, 0, false);
    write(&mut it, 0);
    assert_eq!(it.shown(), "log=6");
}

#[test]
fn versions_and_the_deletions_of_the_om_are_not_kept_again() {
    let mut it = Rig::new(true);
    it.put("expired", 1);
    assert_eq!(objects::delete(&mut it.om, "expired"), Status::Ok);
    set_versioning(&mut it.om, true);
    it.put("a", 1);
    it.put("a", 2);
    it.delete("a");
    it.assert_no_trace();
    set_versioning(&mut it.om, false);
    it.put("a", 3);
    it.put("a", 4);
    it.delete("a");
    assert_eq!(it.shown(), "a-4 a=3");
}

#[test]
fn kept_files_refuse_no_write_and_the_oldest_give_way_to_a_quota() {
    let mut it = Rig::new(true);
    assert_eq!(
        set_quota(&mut it.om, "", Some(3 * 100), Some(5)),
        Status::Ok
    );
    for key in ["c", "b", "a"] {
        it.put(key, 30);
        it.delete(key);
    }
    it.put("live", 10);
    it.give_way(it.root);
    assert_eq!((it.usage(), it.bucket().gave_way), ([3, 90], None));
    it.put("more", 30);
    it.give_way(it.root);
    assert_eq!(it.shown(), "a-30 b-30");
    it.put("name1", 0);
    it.put("name2", 0);
    it.give_way(it.root);
    assert_eq!(it.shown(), "a-30");
    let gave_way = it.bucket().gave_way.unwrap();
    assert_eq!((gave_way.count, gave_way.shortage()), (2, Shortage::Quota));
}

#[test]
fn only_the_files_below_a_directory_give_way_to_its_quota() {
    let mut it = Rig::new(false);
    let dir = it.directory(it.root, "dir");
    assert_eq!(set_quota(&mut it.om, "dir", Some(3 * 50), None), Status::Ok);
    for key in ["outside", "dir/b", "dir/a"] {
        it.put(key, 20);
        it.delete(key);
    }
    it.put("dir/live", 30);
    it.give_way(it.root);
    assert_eq!(it.usage(), [3, 60]);
    it.give_way(dir);
    assert_eq!(it.shown(), "dir/a-20 outside-20");
    it.expire(i64::MAX);
    it.assert_no_trace();
}

#[test]
fn kept_files_give_way_to_another_bucket_of_their_owner() {
    let mut it = Rig::new(true);
    it.om
        .edit(tables::BUCKET, |_, row| row.owner = "ann".into());
    raise_mode(&mut it.om, QuotaMode::Bucket);
    let limit = SetUserRequest {
        user: "ann".into(),
        max_space: Some(3 * 50),
        ..Default::default()
    };
    assert!(it.om.call(Body::SetUser(limit)).success());
    for key in ["b", "a"] {
        it.put(key, 20);
        it.delete(key);
    }
    let bucket_info = BucketInfo {
        volume_name: "vol".into(),
        bucket_name: "other".into(),
        owner: Some("ann".into()),
        ..Default::default()
    };
    it.run(Body::CreateBucketRequest(CreateBucketRequest {
        bucket_info,
    }));
    let key_args = KeyArgs {
        bucket_name: "other".into(),
        data_size: Some(30),
        extents: vec![inline(0, &[7; 30])],
        ..args("live")
    };
    it.run(Body::PutKey(PutKeyRequest { key_args }));
    it.give_way(it.root);
    assert_eq!(it.shown(), "a-20");
}

#[test]
fn a_snapshot_keeps_the_blocks_of_an_expired_file_only_if_it_has_the_file() {
    let mut it = Rig::new(false);
    let root = it.root;
    it.file(root, "before");
    it.file(root, "after");
    it.run(unlink(root, "before", false, None));
    assert!(it.om.call(snapshot("one")).success());
    it.run(unlink(root, "after", false, None));
    it.expire(i64::MAX);
    assert_eq!(
        (it.freed_blocks(), it.om.rows(tables::SNAPSHOT_BLOCK)),
        (1, 1)
    );
}

#[test]
fn a_held_snapshot_pushes_no_kept_file_out() {
    let mut it = Rig::new(false);
    assert_eq!(set_quota(&mut it.om, "", Some(3 * 100), None), Status::Ok);
    it.put("old", 70);
    assert!(it.om.call(snapshot("one")).success());
    let hold = HoldSnapshotRequest {
        volume: "vol".into(),
        bucket: "bucket".into(),
        snapshot: "one".into(),
        hold: "keep".into(),
        until_ms: Some(DAY.retention_ms),
        skipped: 0,
    };
    assert!(it.om.call(Body::HoldSnapshot(hold)).success());
    it.put("chapter", 5);
    it.delete("chapter");
    it.delete("old");
    it.give_way(it.root);
    assert_eq!(it.shown(), "chapter-5 old-70");
}

#[test]
fn kept_files_free_only_the_space_that_no_other_file_or_snapshot_needs() {
    let mut it = Rig::new(false);
    let root = it.root;
    let delete = |it: &mut Rig, name| it.run(unlink(root, name, false, None));
    it.file(root, "held");
    assert!(it.om.call(snapshot("one")).success());
    it.file(root, "source");
    it.file(root, "newest");
    it.put("inline", 10);
    for name in ["copy1", "copy2"] {
        it.copy("source", name);
    }
    for name in ["held", "inline", "copy1", "copy2"] {
        delete(&mut it, name);
    }
    assert_eq!((it.usage(), it.freeable()), ([4, 310], 0));
    delete(&mut it, "source");
    assert_eq!(it.freeable(), 100);
    delete(&mut it, "newest");
    assert_eq!(it.freeable(), 200);
    it.make_room(Amount { space: 1, names: 0 });
    assert_eq!((it.shown(), it.freed_blocks()), ("newest-100".into(), 1));
}

#[test]
fn a_bucket_records_its_lost_names_in_bounded_space_until_it_keeps_nothing() {
    let mut it = Rig::new(true);
    let many = Vec::from_iter((100..200).map(|n| format!("many/{n}")));
    // The first file of `twice` is no loss, because a newer one is kept.
    let keys = ["a", "twice"]
        .into_iter()
        .chain(many.iter().map(String::as_str));
    for key in keys.chain(["z", "twice"]) {
        it.put(key, 1);
        it.delete(key);
    }
    it.drop_oldest(50);
    it.drop_oldest(53);
    let lost = it.lost();
    assert_eq!(lost.len(), losses::MAX_RANGES);
    assert_eq!(lost.iter().map(|it| it.count).sum::<u64>(), 102);
    assert!(lost[0].last == "a" && lost[losses::MAX_RANGES - 1].first == "z");
    for key in many.iter().map(String::as_bytes) {
        assert!(
            lost.iter()
                .any(|it| it.first[..] <= *key && *key <= it.last[..])
        );
    }
    it.expire(i64::MAX);
    assert_eq!(it.lost(), []);
}

#[test]
fn the_previous_layout_stores_neither_former_directories_nor_losses() {
    let mut it = Rig::new(false);
    it.om.layout = Some(18);
    it.put("a/b/c", 1);
    it.run(delete_tree("a"));
    (0..3).for_each(|_| it.om.purge());
    assert!(it.entries().iter().all(|(_, it)| it.markers.is_empty()));
    it.drop_oldest(1);
    assert_eq!((it.shown(), it.lost()), ("a/ a/b/".into(), Vec::new()));
}

#[test]
fn a_bucket_with_only_kept_files_can_be_deleted_and_frees_them() {
    let mut it = Rig::new(false);
    let root = it.root;
    assert_eq!(set_quota(&mut it.om, "", Some(1000), None), Status::Ok);
    it.file(root, "a");
    it.run(unlink(root, "a", false, None));
    it.run(Body::DeleteBucketRequest(DeleteBucketRequest {
        volume_name: "vol".into(),
        bucket_name: "bucket".into(),
    }));
    it.expire(i64::MAX);
    assert_eq!(it.freed_blocks(), 1);
    it.assert_no_trace();
}

#[test]
fn nothing_is_kept_without_the_setting_which_a_gdpr_bucket_refuses() {
    let mut it = Rig::new(false);
    assert_eq!(
        set(&mut it.om, Some(Undelete::default())),
        Status::InvalidRequest
    );
    assert_eq!(set(&mut it.om, None), Status::Ok);
    it.put("a/b", 1);
    it.delete("a/b");
    it.assert_no_trace();
    let bucket_info = BucketInfo {
        volume_name: "vol".into(),
        bucket_name: "private".into(),
        metadata: vec![gdpr_flag()],
        settings: vec![DAY.into()],
        ..Default::default()
    };
    let reply = it.om.call(Body::CreateBucketRequest(CreateBucketRequest {
        bucket_info,
    }));
    assert_eq!(reply.status(), Status::NotSupportedOperation);
}
