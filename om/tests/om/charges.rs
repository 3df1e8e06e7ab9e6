//! The quotas of users, and the charges for held snapshots and for versions.

use ozone_model::Redundancy;
use ozone_om::state::namespace;
use ozone_om::state::usage::recount;
use ozone_om::tables;
use ozone_proto::namespace::{
    CommitRequest, DirRef, Extent, HoldSnapshotRequest, InodeKind, InodeRef, LinkRequest,
    PublishRequest, QuotaMode, ReleaseSnapshotRequest, ReserveQuotaRequest, SetAttrRequest,
};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::*;

use crate::fixture::{MIB, snapshot};
use crate::object_store::object_store;
use crate::objects::{args, delete};
use crate::quotas::{delete_tree, raise_mode, set_quota};
use crate::support::{Om, extent, id};
use crate::versions::{list, remove, set_versioning};

/// The space of one MiB.
const UNIT: i64 = 3 << 20;

struct Rig {
    pub(crate) om: Om,
    pub(crate) session: u64,
    _dir: tempfile::TempDir,
}

impl Rig {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut om = Om::open(dir.path());
        om.default_replication = Some(Redundancy::THREE.into());
        object_store(&mut om);
        let session = om.open_session();
        // No leader releases the replaced files here, which count while a mount holds them.
        om.edit(tables::SESSION, |_, row| row.without_leases = true);
        Self {
            om,
            session,
            _dir: dir,
        }
    }

    /// Returns an extent in a new block. The numbers are MiB.
    fn write(&mut self, offset: u64, length: u64) -> Extent {
        let block = self.om.log.len() as u64;
        self.om.block(self.session, block);
        extent(offset * MIB, length * MIB, block, 0)
    }

    fn put_map(&mut self, bucket: &str, key: &str, extents: Vec<Extent>) -> Status {
        let key_args = KeyArgs {
            bucket_name: bucket.into(),
            data_size: Some(extents.iter().map(|it| it.length).sum()),
            session: Some(self.session),
            extents,
            ..args(key)
        };
        let body = Body::PutKey(PutKeyRequest { key_args });
        self.om.call_as(self.session, body).status()
    }

    fn put(&mut self, bucket: &str, key: &str, mib: u64) -> Status {
        let extents = vec![self.write(0, mib)];
        self.put_map(bucket, key, extents)
    }

    /// Returns the reference of a mount that has opened the key.
    fn open(&self, key: &'static str) -> InodeRef {
        let store = self.om.state.store().unwrap();
        let root = namespace::bucket_root(&namespace::bucket(&*store, "vol", "bucket").unwrap());
        let found = namespace::child(&*store, &root, key.as_bytes()).unwrap();
        InodeRef {
            dir: Some(root),
            name: key.into(),
            object_id: found.unwrap().row.object_id,
        }
    }

    fn commit(&mut self, file: &InodeRef, extent: Extent) -> Status {
        let request = CommitRequest {
            r#ref: Some(file.clone()),
            extents: vec![extent],
            session: self.session,
            ..Default::default()
        };
        let response = self.om.call_as(self.session, Body::Commit(request));
        response.status()
    }

    fn limit_ann(&mut self, space: i64) -> Status {
        let request = SetUserRequest {
            user: "ann".into(),
            max_space: Some(space),
            ..Default::default()
        };
        self.om.call(Body::SetUser(request)).status()
    }

    fn give_to(&mut self, owner: &str) -> Status {
        let bucket_args = Some(BucketArgs {
            volume_name: "vol".into(),
            bucket_name: "bucket".into(),
            owner_name: Some(owner.into()),
            ..Default::default()
        });
        let body = Body::SetBucketPropertyRequest(SetBucketPropertyRequest { bucket_args });
        self.om.call(body).status()
    }

    /// Takes a snapshot, and gives it a dated hold.
    fn hold(&mut self, name: &str) -> Status {
        let (mut body, now) = (snapshot(name), self.om.log.len() as u64);
        if let Body::CreateSnapshotRequest(request) = &mut body {
            request.snapshot_id.as_mut().unwrap().most_sig_bits = now.cast_signed();
        }
        assert!(self.om.call(body).success());
        self.hold_existing(name, now)
    }

    /// `now` is in seconds.
    fn hold_existing(&mut self, name: &str, now: u64) -> Status {
        let request = HoldSnapshotRequest {
            volume: "vol".into(),
            bucket: "bucket".into(),
            snapshot: name.into(),
            hold: "keep".into(),
            until_ms: Some((now + 50) * 1000),
            skipped: 0,
        };
        self.om.call(Body::HoldSnapshot(request)).status()
    }

    /// Returns the bucket's usage in MiB, with which a recount must agree.
    fn used(&self) -> i64 {
        let store = self.om.state.store().unwrap();
        let bucket = namespace::bucket(&*store, "vol", "bucket").unwrap();
        recount::compare(&*store, &namespace::bucket_root(&bucket), &mut |found| {
            assert_eq!(found, None);
            Ok(())
        })
        .unwrap();
        bucket.usage().space / UNIT
    }
}

#[test]
fn a_users_quota_covers_old_new_and_received_buckets_and_their_reservations() {
    let mut rig = Rig::new();
    assert_eq!(rig.put("bucket", "a", 20), Status::Ok);
    assert_eq!(rig.give_to("ann"), Status::Ok);
    // Mounts may still buffer freely.
    assert_eq!(rig.limit_ann(100 * UNIT), Status::QuotaError);
    raise_mode(&mut rig.om, QuotaMode::Bucket);
    assert_eq!(rig.limit_ann(19 * UNIT), Status::QuotaError);
    assert_eq!(rig.limit_ann(100 * UNIT), Status::Ok);
    let bucket_info = BucketInfo {
        volume_name: "vol".into(),
        bucket_name: "other".into(),
        owner: Some("ann".into()),
        quota_in_bytes: Some(1 << 40),
        ..Default::default()
    };
    let create = Body::CreateBucketRequest(CreateBucketRequest { bucket_info });
    assert!(rig.om.call(create).success());
    assert_eq!(rig.put("other", "a", 81), Status::QuotaExceeded);

    let first = namespace::bucket(&*rig.om.state.store().unwrap(), "vol", "bucket").unwrap();
    let reserve = ReserveQuotaRequest {
        session: rig.session,
        root: Some(namespace::bucket_root(&first)),
        wants_more: true,
        ..Default::default()
    };
    assert!(rig.om.call(Body::ReserveQuota(reserve)).success());
    assert_eq!(rig.put("other", "a", 71), Status::QuotaReserved);
    assert_eq!(rig.put("other", "a", 70), Status::Ok);

    assert_eq!(rig.give_to("bob"), Status::Ok);
    assert_eq!(rig.put("other", "b", 30), Status::Ok);
    raise_mode(&mut rig.om, QuotaMode::Bucket);
    assert_eq!(rig.give_to("ann"), Status::QuotaExceeded);
    assert_eq!(rig.limit_ann(-1), Status::Ok);
    assert_eq!(rig.put("other", "c", 30), Status::Ok);
}

#[test]
fn held_snapshots_count_with_the_data_that_only_they_have() {
    let mut rig = Rig::new();
    assert_eq!(
        set_quota(&mut rig.om, "", Some(10 * UNIT), None),
        Status::Ok
    );
    assert_eq!(rig.put("bucket", "a", 6), Status::Ok);
    for name in ["one", "two"] {
        assert_eq!(rig.hold(name), Status::Ok);
        assert_eq!(rig.put("bucket", "temporary", 4), Status::Ok);
        assert_eq!(delete(&mut rig.om, "temporary"), Status::Ok);
    }
    assert_eq!(rig.put("bucket", "a", 6), Status::Ok);
    assert_eq!(rig.hold("three"), Status::QuotaExceeded);
    assert_eq!(delete(&mut rig.om, "a"), Status::Ok);
    assert_eq!(rig.put("bucket", "b", 5), Status::QuotaExceeded);

    let release = OmRequest {
        leader_context: Some(LeaderContext {
            time_ns: Some(1 << 50),
            uptime_ms: Some(1 << 30),
            ..Default::default()
        }),
        body: Some(Body::ReleaseSnapshot(ReleaseSnapshotRequest {
            volume: "vol".into(),
            bucket: "bucket".into(),
            snapshot: "one".into(),
            hold: "keep".into(),
            discards: false,
        })),
        ..Default::default()
    };
    assert!(rig.om.log(release).unwrap().success());
    assert_eq!(rig.om.keys(tables::WRITTEN).len(), 0);
    assert_eq!(rig.put("bucket", "b", 10), Status::Ok);
    assert_eq!(rig.used(), 10);
}

#[test]
fn a_held_snapshot_counts_with_the_object_that_a_mount_has_emptied_but_not_published() {
    let mut rig = Rig::new();
    assert_eq!(
        set_quota(&mut rig.om, "", Some(10 * UNIT), None),
        Status::Ok
    );
    assert_eq!(rig.put("bucket", "a", 6), Status::Ok);
    let truncate = Body::SetAttr(SetAttrRequest {
        r#ref: Some(rig.open("a")),
        size: Some(0),
        ..Default::default()
    });
    assert_eq!(rig.om.call_as(rig.session, truncate).status(), Status::Ok);
    assert_eq!(rig.used(), 0);
    assert_eq!(rig.hold("one"), Status::Ok);
    assert_eq!(rig.put("bucket", "b", 5), Status::QuotaExceeded);
    assert_eq!(rig.put("bucket", "b", 4), Status::Ok);
}

#[test]
fn a_snapshot_with_a_hard_link_in_an_unpurged_tree_gets_no_dated_hold() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    assert_eq!(set_quota(&mut om, "", Some(UNIT), None), Status::Ok);
    let [linked, plain, kept] = ["linked", "plain", "kept"].map(|name| DirRef {
        parent_id: id(&om.create(root, name, InodeKind::Directory)),
        ..root
    });
    om.create(plain, "file", InodeKind::File);
    let file = om.create(linked, "file", InodeKind::File);
    om.block(session, 1);
    assert!(
        om.commit(&file, session, vec![extent(0, MIB, 1, 0)])
            .success()
    );
    let link = Body::Link(LinkRequest {
        source: file.r#ref,
        dir: Some(kept),
        name: "link".into(),
        known_dir: None,
    });
    assert!(om.call(link).success());
    let mut rig = Rig {
        om,
        session,
        _dir: dir,
    };

    assert!(rig.om.call(delete_tree("linked")).success());
    assert_eq!(rig.hold("early"), Status::QuotaError);
    rig.om.purge();
    let now = rig.om.log.len() as u64;
    assert_eq!(rig.hold_existing("early", now), Status::QuotaError);
    assert!(rig.om.call(delete_tree("plain")).success());
    assert_eq!(rig.hold("late"), Status::Ok);
}

#[test]
fn versions_pay_once_for_shared_blocks_whichever_is_removed() {
    // The position of each removed version, counted from the newest, and the usage after it.
    for removals in [
        [(0, 11), (0, 10), (0, 0)],
        [(1, 12), (0, 10), (0, 0)],
        [(2, 12), (1, 12), (0, 0)],
    ] {
        let mut rig = Rig::new();
        set_versioning(&mut rig.om, true);
        assert_eq!(
            set_quota(&mut rig.om, "", Some(12 * UNIT), None),
            Status::Ok
        );
        let mut map = Vec::new();
        for (offset, length) in [(0, 10), (10, 1), (11, 1)] {
            map.push(rig.write(offset, length));
            assert_eq!(rig.put_map("bucket", "log", map.clone()), Status::Ok);
        }
        assert_eq!(rig.put("bucket", "log", 1), Status::QuotaExceeded);
        for (at, left) in removals {
            let all = list(&mut rig.om, 10, "", |_, _| {}).objects;
            remove(&mut rig.om, &all[at]);
            assert_eq!(rig.used(), left);
        }
        assert_eq!(rig.om.keys(tables::VERSION_CREDIT).len(), 0);
    }
}

#[test]
fn a_mount_pays_once_for_an_append_and_keeps_no_credit_of_a_version_that_it_writes_to() {
    let mut rig = Rig::new();
    set_versioning(&mut rig.om, true);
    let mut map = vec![rig.write(0, 10)];
    assert_eq!(rig.put_map("bucket", "log", map.clone()), Status::Ok);
    let file = rig.open("log");
    map.push(rig.write(10, 1));
    assert_eq!(rig.commit(&file, map[1].clone()), Status::Ok);
    let publish = Body::Publish(PublishRequest {
        r#ref: Some(file.clone()),
        session: rig.session,
        ..Default::default()
    });
    assert_eq!(rig.om.call_as(rig.session, publish).status(), Status::Ok);
    assert_eq!(rig.used(), 11);

    // The open file becomes noncurrent, so the next write leaves a copy in its place.
    map.push(rig.write(11, 1));
    assert_eq!(rig.put_map("bucket", "log", map), Status::Ok);
    let late = rig.write(0, 1);
    assert_eq!(rig.commit(&file, late), Status::Ok);
    assert_eq!(rig.used(), 12);
    for entry in list(&mut rig.om, 10, "", |_, _| {}).objects {
        remove(&mut rig.om, &entry);
    }
    assert_eq!(rig.used(), 0);
    assert_eq!(rig.om.keys(tables::VERSION_CREDIT).len(), 0);
}

#[test]
fn versions_of_an_older_layout_count_in_full_until_a_neighbour_changes() {
    let mut rig = Rig::new();
    set_versioning(&mut rig.om, true);
    let map = vec![rig.write(0, 10)];
    for _ in 0..2 {
        assert_eq!(rig.put_map("bucket", "log", map.clone()), Status::Ok);
    }
    let mut credit = 0;
    rig.om
        .edit(tables::VERSION_CREDIT, |_, row| credit += row.0);
    crate::old_rows::clear(&rig.om, tables::VERSION_CREDIT);
    rig.om
        .edit(tables::BUCKET, |_, row| row.used_bytes += credit);
    assert_eq!(rig.used(), 20);
    assert_eq!(rig.put_map("bucket", "log", map), Status::Ok);
    assert_eq!(rig.used(), 10);
}

#[test]
fn the_limit_of_snapshots_applies_to_each_bucket() {
    let mut rig = Rig::new();
    let bucket_info = BucketInfo {
        volume_name: "vol".into(),
        bucket_name: "other".into(),
        ..Default::default()
    };
    let create = Body::CreateBucketRequest(CreateBucketRequest { bucket_info });
    assert!(rig.om.call(create).success());
    let refused = Status::InvalidSnapshotError;
    for (bucket, status) in [
        ("bucket", Status::Ok),
        ("bucket", Status::Ok),
        ("bucket", refused),
        ("other", Status::Ok),
        ("other", Status::Ok),
        ("other", refused),
    ] {
        let step = rig.om.log.len() as i64;
        let mut body = snapshot(&format!("step-{step}"));
        if let Body::CreateSnapshotRequest(request) = &mut body {
            request.bucket_name = Some(bucket.into());
            request.snapshot_id.as_mut().unwrap().most_sig_bits = step;
            request.limit = Some(2);
        }
        assert_eq!(rig.om.call(body).status(), status, "{step}");
    }
}
