//! Object-store buckets: flat S3 keys, served by the same operations as filesystem buckets.

use std::collections::{BTreeMap, BTreeSet};

use ozone_om::state::snapshots::changes::Comparison;
use ozone_om::state::snapshots::diff::compute::compute;
use ozone_om::state::snapshots::diff::entry::DiffEntry;
use ozone_om::state::snapshots::diff::store::ReportStore;
use ozone_om::state::{namespace, reads, snapshots};
use ozone_om::store::rows::Rows;
use ozone_om::{ops, tables};
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::*;

use crate::objects::{args, delete, expected, list, put};
use crate::support::{Om, extent, inline};

/// Creates `/vol/bucket` with the object-store layout. Opens no session.
pub(crate) fn object_store(om: &mut Om) -> DirRef {
    let volume_info = VolumeInfo {
        admin_name: "root".into(),
        owner_name: "root".into(),
        volume: "vol".into(),
        ..Default::default()
    };
    let response = om.call(Body::CreateVolumeRequest(CreateVolumeRequest {
        volume_info,
    }));
    assert_eq!(response.status(), Status::Ok);
    let bucket_info = BucketInfo {
        volume_name: "vol".into(),
        bucket_name: "bucket".into(),
        bucket_layout: Some(BucketLayoutProto::ObjectStore.into()),
        ..Default::default()
    };
    let response = om.call(Body::CreateBucketRequest(CreateBucketRequest {
        bucket_info,
    }));
    assert_eq!(response.status(), Status::Ok, "{:?}", response.message);
    let store = om.state.store().unwrap();
    let row = namespace::bucket(&*store, "vol", "bucket").unwrap();
    let root = namespace::bucket_root(&row);
    assert!(root.is_object_store());
    root
}

fn row(om: &Om, root: &DirRef, key: &str) -> Option<InodeRow> {
    let store = om.state.store().unwrap();
    let found = namespace::child(&*store, root, key.as_bytes()).unwrap();
    found.map(|found| found.row)
}

fn used(om: &Om) -> (u64, u64) {
    let store = om.state.store().unwrap();
    let row = namespace::bucket(&*store, "vol", "bucket").unwrap();
    (row.used_namespace, row.used_bytes)
}

/// Keys that a filesystem bucket would refuse or treat as equal.
pub(crate) const UNUSUAL_KEYS: &[&str] = &[
    "a",
    "a/",
    "a/b",
    "a//b",
    "a/b/",
    "a/b/c",
    "/",
    "//",
    "/a",
    "a-",
    "a-b/x",
    "a.b",
    ".",
    "..",
    "./a",
    "../a",
    "a/../b",
    "a/./b",
    "ü/日本/ ",
    " ",
    "d d/e+f=g?h#i%j",
    "x\u{1}",
    "~",
    "z/",
    "z//",
    "\u{10ffff}",
    "a\\b",
    "A",
    "a!",
    "a0",
];

#[test]
fn all_s3_keys_are_distinct_and_listed_in_byte_order() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let root = object_store(&mut om);
    let mut keys: BTreeSet<String> = UNUSUAL_KEYS.iter().map(|key| (*key).to_owned()).collect();
    keys.insert("long/".repeat(204) + "1234");
    keys.extend((0..400).map(|n| format!("many/{n:04}")));
    keys.extend((0..300).map(|n| format!("group{}/{n:04}", n % 3)));
    for key in &keys {
        assert_eq!(put(&mut om, key), Status::Ok, "{key:?}");
    }
    assert_eq!(om.rows(tables::KEY), keys.len());
    assert_eq!(om.rows(tables::DIRECTORY) + om.rows(tables::FILE), 0);
    for key in &keys {
        let size = row(&om, &root, key).map(|row| row.size);
        let content = if key.ends_with('/') {
            0
        } else {
            key.len() as u64
        };
        assert_eq!(size, Some(content), "{key:?}");
    }
    for prefix in [
        "", "a", "a/", "/", "a//", "many/", "many/01", "group1", "nothing", "z", ".",
    ] {
        for delimiter in ["", "/", "//", "-", "b"] {
            for after in [
                "",
                "a",
                "a/",
                "a/b",
                "group1/",
                "group1/0100",
                "many/0300",
                "zz",
                "/",
            ] {
                let wanted = expected(&keys, prefix, delimiter, after);
                for limit in [1000, 7, 1] {
                    if limit == 1 && wanted.len() > 40 {
                        continue;
                    }
                    let found = list(&om, prefix, delimiter, after, limit);
                    assert_eq!(found, wanted, "{prefix:?} {delimiter:?} {after:?} {limit}");
                }
            }
        }
    }
    for key in &keys {
        assert_eq!(delete(&mut om, key), Status::Ok, "{key:?}");
        assert_eq!(delete(&mut om, key), Status::KeyNotFound, "{key:?}");
    }
    assert_eq!(used(&om), (0, 0));
}

#[test]
fn list_keys_resumes_after_the_start_key() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    object_store(&mut om);
    for key in UNUSUAL_KEYS {
        put(&mut om, key);
    }
    let mut sorted: Vec<&str> = UNUSUAL_KEYS.to_vec();
    sorted.sort_unstable();
    let page = |prefix: &str, start: &str, count: i32| {
        let store = om.state.store().unwrap();
        let body = Body::ListKeysRequest(ListKeysRequest {
            volume_name: "vol".into(),
            bucket_name: "bucket".into(),
            start_key: Some(start.into()),
            prefix: Some(prefix.into()),
            count: Some(count),
        });
        match ops::read(&body, &*store).unwrap() {
            Reply::ListKeysResponse(page) => page,
            other => panic!("{other:?}"),
        }
    };
    let (mut found, mut start) = (Vec::new(), String::new());
    loop {
        let page = page("", &start, 4);
        found.extend(page.key_info.iter().map(|key| key.key_name.clone()));
        match page.is_truncated() {
            true => start = found.last().unwrap().clone(),
            false => break,
        }
    }
    assert_eq!(found, sorted);
    let inside = page("a/", "a/b", 1000);
    let names: Vec<_> = inside.key_info.iter().map(|key| &*key.key_name).collect();
    assert_eq!(names, ["a/b/", "a/b/c"]);
    assert!(inside.key_info.iter().all(KeyInfo::is_file));
}

#[test]
fn invalid_keys_and_filesystem_operations_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let root = object_store(&mut om);
    assert_eq!(put(&mut om, ""), Status::InvalidKeyName);
    assert_eq!(put(&mut om, &"x".repeat(1025)), Status::NameTooLong);
    for reserved in [".snapshot", ".snapshot/x", "/.snapshot/x"] {
        assert_eq!(put(&mut om, reserved), Status::InvalidKeyName, "{reserved}");
    }
    assert_eq!(put(&mut om, "a\0b"), Status::InvalidKeyName);
    assert_eq!(put(&mut om, ".snapshots/x"), Status::Ok);
    assert_eq!(put(&mut om, "key"), Status::Ok);
    let found = row(&om, &root, "key").unwrap();
    let inode = namespace::inode(&root, b"key", found);
    for kind in [InodeKind::File, InodeKind::Directory, InodeKind::Symlink] {
        let create = CreateRequest {
            dir: Some(root),
            name: "made".into(),
            kind: kind.into(),
            ..Default::default()
        };
        let response = om.call(Body::Create(create));
        assert_eq!(response.status(), Status::NotSupportedOperation);
    }
    let link = LinkRequest {
        source: inode.r#ref.clone(),
        dir: Some(root),
        name: "other".into(),
        known_dir: None,
    };
    let response = om.call(Body::Link(link));
    assert_eq!(response.status(), Status::NotSupportedOperation);
    let response = om.commit(&inode, 0, vec![inline(0, b"!")]);
    assert_eq!(response.status(), Status::NotSupportedOperation);
    let truncate = SetAttrRequest {
        r#ref: inode.r#ref.clone(),
        size: Some(1),
        ..Default::default()
    };
    let response = om.call(Body::SetAttr(truncate));
    assert_eq!(response.status(), Status::NotSupportedOperation);
    let mode = SetAttrRequest {
        r#ref: inode.r#ref.clone(),
        mode: Some(0o600),
        ..Default::default()
    };
    assert_eq!(om.call(Body::SetAttr(mode)).status(), Status::Ok);
    assert_eq!(row(&om, &root, "key").unwrap().mode, 0o600);
}

#[test]
fn changing_a_key_invalidates_its_name() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let root = object_store(&mut om);
    let invalidates = |changes: &[Change], key: &str| {
        let (prefix, last) = ozone_model::prefixes::split(key.as_bytes());
        let directory = ozone_model::prefixes::directory_id(root.bucket_id, prefix);
        let name = |change: &Change| change.object_id == directory && change.name == last;
        changes.iter().any(name)
    };
    let key_args = args("a/b");
    let created = om.call(Body::PutKey(PutKeyRequest { key_args }));
    assert!(invalidates(&created.invalidations, "a/b"));
    let rename = RenameKeyRequest {
        key_args: args("a/b"),
        to_key_name: "a//c".into(),
        update_id: None,
    };
    let moved = om.call(Body::RenameKeyRequest(rename));
    assert_eq!(moved.status(), Status::Ok);
    assert!(invalidates(&moved.invalidations, "a/b") && invalidates(&moved.invalidations, "a//c"));
}

#[test]
fn a_replaced_key_is_kept_for_its_reader() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let root = object_store(&mut om);
    let session = om.open_session();
    put(&mut om, "a//b");
    let old = row(&om, &root, "a//b").unwrap();
    let location = namespace::inode(&root, b"a//b", old.clone()).r#ref.unwrap();
    let replace = KeyArgs {
        holders: Some(OpenHolders {
            object_id: old.object_id,
            sessions: vec![session],
        }),
        ..args("a//b")
    };
    let request = PutKeyRequest { key_args: replace };
    assert_eq!(om.call(Body::PutKey(request)).status(), Status::Ok);
    let store = om.state.store().unwrap();
    let found = namespace::find(&*store, &location).unwrap();
    assert_eq!(found.row.object_id, old.object_id);
    drop(store);
    let close = CloseSessionRequest {
        session,
        expired: false,
        resumable: None,
    };
    om.call(Body::CloseSession(close));
    let store = om.state.store().unwrap();
    let gone = namespace::find(&*store, &location).unwrap_err();
    assert_eq!(gone.status(), Status::Stale);
}

/// A deterministic pseudo-random generator.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn below(&mut self, limit: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % limit
    }

    pub(crate) fn key(&mut self) -> &'static str {
        UNUSUAL_KEYS[self.below(UNUSUAL_KEYS.len() as u64) as usize]
    }
}

/// A bucket and its expected content: the block of each key.
pub(crate) struct Model {
    pub(crate) om: Om,
    pub(crate) root: DirRef,
    session: u64,
    pub(crate) keys: BTreeMap<String, u64>,
    next_block: u64,
}

impl Model {
    pub(crate) fn new(dir: &std::path::Path) -> Self {
        let mut om = Om::open(dir);
        let root = object_store(&mut om);
        let session = om.open_session();
        Self {
            om,
            root,
            session,
            keys: BTreeMap::new(),
            next_block: 1,
        }
    }

    /// Returns a `Keep` stating that no session has the key open.
    fn unopened(&self, key: &str) -> Option<OpenHolders> {
        row(&self.om, &self.root, key).map(|row| OpenHolders {
            object_id: row.object_id,
            sessions: Vec::new(),
        })
    }

    pub(crate) fn put(&mut self, key: &str) {
        let block = self.next_block;
        self.next_block += 1;
        self.om.block(self.session, block);
        let key_args = KeyArgs {
            data_size: Some(100),
            extents: vec![extent(0, 100, block, 0)],
            session: Some(self.session),
            holders: self.unopened(key),
            ..args(key)
        };
        let response = self.om.call(Body::PutKey(PutKeyRequest { key_args }));
        assert_eq!(
            response.status(),
            Status::Ok,
            "{key:?} {:?}",
            response.message
        );
        self.om.release(self.session, block);
        self.keys.insert(key.to_owned(), block);
    }

    pub(crate) fn remove(&mut self, key: &str) {
        let request = DeleteKeyRequest {
            key_args: args(key),
            holders: self.unopened(key),
            as_object: Some(true),
        };
        let deleted = self.om.call(Body::DeleteKeyRequest(request)).status();
        let wanted = match self.keys.remove(key) {
            Some(_) => Status::Ok,
            None => Status::KeyNotFound,
        };
        assert_eq!(deleted, wanted, "{key:?}");
    }

    pub(crate) fn rename(&mut self, from: &str, to: &str) {
        let request = RenameKeyRequest {
            key_args: args(from),
            to_key_name: to.into(),
            update_id: None,
        };
        let renamed = self.om.call(Body::RenameKeyRequest(request)).status();
        let wanted = match (self.keys.get(from).copied(), self.keys.contains_key(to)) {
            (None, _) => Status::KeyNotFound,
            (Some(_), true) => Status::KeyAlreadyExists,
            (Some(block), false) => {
                self.keys.remove(from);
                self.keys.insert(to.to_owned(), block);
                Status::Ok
            }
        };
        assert_eq!(renamed, wanted, "{from:?} {to:?}");
    }

    pub(crate) fn copy(&mut self, from: &str, to: &str) {
        let request = CopyKeyRequest {
            source: args(from),
            key_args: KeyArgs {
                holders: self.unopened(to),
                ..args(to)
            },
            ..Default::default()
        };
        let copied = self.om.call(Body::CopyKey(request)).status();
        match self.keys.get(from).copied() {
            None => assert_eq!(copied, Status::KeyNotFound),
            Some(block) => {
                assert_eq!(copied, Status::Ok, "{from:?} {to:?}");
                self.keys.insert(to.to_owned(), block);
            }
        }
    }

    /// Returns the actual content of the bucket.
    fn found(&self, rows: &impl Rows) -> BTreeMap<String, u64> {
        let children = reads::listing::children(rows, &self.root, b"", usize::MAX).unwrap();
        let names = children.into_iter().map(|inode| inode.r#ref.unwrap().name);
        names
            .map(|name| {
                let found = namespace::child(rows, &self.root, &name).unwrap().unwrap();
                let Some(extent::Source::Block(block)) = &found.row.extents[0].source else {
                    panic!("no block")
                };
                (String::from_utf8(name.to_vec()).unwrap(), block.local)
            })
            .collect()
    }

    fn snapshot(&mut self, name: &str) {
        let request = CreateSnapshotRequest {
            volume_name: Some("vol".into()),
            bucket_name: Some("bucket".into()),
            snapshot_name: Some(name.into()),
            snapshot_id: Some(ozone_proto::hdds::Uuid {
                most_sig_bits: 7,
                least_sig_bits: self.next_block.cast_signed(),
            }),
            ..Default::default()
        };
        let response = self.om.send(OmRequest {
            cmd_type: Type::CreateSnapshot.into(),
            body: Some(Body::CreateSnapshotRequest(request)),
            ..Default::default()
        });
        assert_eq!(response.status(), Status::Ok, "{:?}", response.message);
    }

    pub(crate) fn check(&self) {
        let store = self.om.state.store().unwrap();
        assert_eq!(self.found(&*store), self.keys);
        drop(store);
        let count = self.keys.len() as u64;
        assert_eq!(used(&self.om), (count, count * 100));
        let blocks: BTreeSet<_> = self.keys.values().collect();
        let refs = self.om.rows(tables::BLOCK_REF);
        assert!(
            refs >= blocks.len(),
            "{refs} references to {}",
            blocks.len()
        );
    }
}

#[test]
fn a_snapshot_preserves_keys_and_the_diff_lists_their_changes() {
    let dir = tempfile::tempdir().unwrap();
    let mut model = Model::new(dir.path());
    for key in ["a", "a/b", "a//b", "gone", "old", "same"] {
        model.put(key);
    }
    let then = model.keys.clone();
    model.snapshot("one");
    model.remove("gone");
    model.rename("old", "new/er");
    model.put("made/");
    model.put("a//b");
    model.snapshot("two");
    model.put("later");
    crate::snapshots::ageing::defragment_all(&model.om);
    let store = model.om.state.store().unwrap();
    let find = |name| snapshots::find(&*store, "vol", "bucket", name).unwrap();
    let (one, two) = (find("one"), find("two"));
    let from = model.om.state.checkpoints.open(&one, &*store).unwrap();
    let to = model.om.state.checkpoints.open(&two, &*store).unwrap();
    assert_eq!(model.found(&from), then);
    let scratch = tempfile::tempdir().unwrap();
    let mut report = ReportStore::new(scratch.path()).unwrap().begin().unwrap();
    let comparison = Comparison {
        lists_removed_trees: false,
        log: &*store,
        from: Some(&from),
        to: &to,
        root: model.root,
    };
    assert!(compute(&comparison, &mut report, || true).unwrap());
    let found = report.page(0, usize::MAX).unwrap();
    let path = |text: &str| text.as_bytes().to_vec();
    assert_eq!(
        found,
        [
            DiffEntry::Deleted(path("gone")),
            DiffEntry::Renamed(path("old"), path("new/er")),
            DiffEntry::Created(path("made/")),
            DiffEntry::Modified(path("a//b")),
        ]
    );
    let delete = DeleteBucketRequest {
        volume_name: "vol".into(),
        bucket_name: "bucket".into(),
    };
    drop(store);
    for key in model.keys.clone().keys() {
        model.remove(key);
    }
    let response = model.om.call(Body::DeleteBucketRequest(delete));
    assert_eq!(response.status(), Status::ContainsSnapshot);
}

#[test]
fn a_prefix_is_renamed_whole_or_not_at_all() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let root = object_store(&mut om);
    let long = format!("a/{}", "x".repeat(1022));
    let many = (0..=4096).map(|n| format!("many/{n}"));
    for key in many.chain(["a/first", &long, "file"].map(str::to_owned)) {
        assert_eq!(put(&mut om, &key), Status::Ok);
    }
    let before = used(&om);
    for (from, to, no_replace, status) in [
        ("a/", "longer/", false, Status::NameTooLong),
        ("a/", "a/b/", false, Status::InvalidLoop),
        ("a/", "file/", false, Status::NotADirectory),
        ("a/", "many/", false, Status::DirectoryNotEmpty),
        ("a", "b/", false, Status::InvalidRequest),
        ("many/", "b/", false, Status::CrossDevice),
        ("a/", "b/", true, Status::Ok),
    ] {
        let request = RenamePrefixRequest {
            session: 0,
            root: Some(root),
            from: from.into(),
            to: to.into(),
            no_replace,
            known_from_dir: None,
            known_to_dir: None,
        };
        assert_eq!(om.call(Body::RenamePrefix(request)).status(), status);
        assert_eq!(row(&om, &root, "a/first").is_none(), status == Status::Ok);
    }
    assert!(row(&om, &root, "b/first").is_some());
    assert_eq!(used(&om), before);
}
