//! The quota of unlinked open files, and the files that a rewrite leaves behind.

use ozone_om::{ops, tables};
use ozone_proto::fsck::ListExtents;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{CopiedKey, DeleteBucketRequest, KeyArgs, OmResponse, Status};

use crate::objects::{args, put, put_with};
use crate::quotas::{corrections, delete_tree, set_quota};
use crate::support::{Om, id, inline, unlink};

const FULL: Status = Status::QuotaExceeded;

/// A bucket with the directories `home/tmp`.
struct Rig {
    pub(crate) om: Om,
    pub(crate) session: u64,
    pub(crate) root: DirRef,
    home: DirRef,
    tmp: DirRef,
    _dir: tempfile::TempDir,
}

impl Rig {
    /// The directory `limited` has a quota of 20 bytes.
    fn new(limited: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut om = Om::open(dir.path());
        let (root, session) = om.bucket();
        let mut mkdir = |parent, name| DirRef {
            parent_id: id(&om.create(parent, name, InodeKind::Directory)),
            ..root
        };
        let home = mkdir(root, "home");
        let tmp = mkdir(home, "tmp");
        assert_eq!(set_quota(&mut om, limited, Some(20), None), Status::Ok);
        Self {
            om,
            session,
            root,
            home,
            tmp,
            _dir: dir,
        }
    }

    fn grow(&mut self, file: &Inode, size: usize) -> OmResponse {
        let request = CommitRequest {
            r#ref: file.r#ref.clone(),
            extents: vec![inline(0, &vec![1; size])],
            ..Default::default()
        };
        self.om.call_as(self.session, Body::Commit(request))
    }

    /// Returns an open file of 10 bytes, and its holders.
    fn spill(&mut self) -> (Inode, OpenHolders) {
        let file = self.om.create(self.tmp, "spill", InodeKind::File);
        assert!(self.grow(&file, 10).success());
        let (object_id, sessions) = (id(&file), vec![self.session]);
        (
            file,
            OpenHolders {
                object_id,
                sessions,
            },
        )
    }

    fn unlinked(&mut self) -> Inode {
        let (file, holders) = self.spill();
        assert!(
            self.om
                .call(unlink(self.tmp, "spill", false, Some(holders)))
                .success()
        );
        file
    }

    fn close(&mut self, file: &Inode) {
        let (session, object_ids) = (self.session, vec![id(file)]);
        self.om.call(Body::DropOrphans(DropOrphansRequest {
            heirs: Vec::new(),
            session,
            object_ids,
        }));
        assert_eq!(self.om.keys(tables::UNLINKED).len(), 0);
    }
}

#[test]
fn an_orphan_counts_until_its_close_although_its_directory_is_gone() {
    for limited in ["", "home"] {
        let mut it = Rig::new(limited);
        let file = it.unlinked();
        assert!(it.om.call(unlink(it.home, "tmp", true, None)).success());
        let refusal = it.grow(&file, 21);
        assert_eq!((refusal.status(), refusal.awaits_close()), (FULL, false));
        assert!(it.grow(&file, 15).success());
        let named = it.om.create(it.home, "named", InodeKind::File);
        let refusal = it.grow(&named, 6);
        assert_eq!((refusal.status(), refusal.awaits_close()), (FULL, true));
        it.close(&file);
        assert!(it.grow(&named, 20).success());
    }
}

#[test]
fn an_open_file_of_a_purged_tree_counts_for_the_quota_above() {
    let mut it = Rig::new("home");
    let (file, holders) = it.spill();
    assert!(it.om.call(delete_tree("home/tmp")).success());
    it.om.purge_except(vec![holders]);
    assert_eq!(it.grow(&file, 21).status(), FULL);
    it.close(&file);
}

#[test]
fn an_unnamed_file_counts_once_when_it_gets_a_name() {
    for limited in ["", "home"] {
        let mut it = Rig::new(limited);
        let create = Body::Create(CreateRequest {
            dir: Some(it.tmp),
            kind: InodeKind::File.into(),
            session: it.session,
            unnamed: true,
            ..Default::default()
        });
        let Some(Reply::Create(created)) = it.om.call_as(it.session, create).body else {
            panic!("no file");
        };
        let file = created.inode.unwrap();
        assert_eq!(it.grow(&file, 21).status(), FULL);
        assert!(it.grow(&file, 20).success());
        let link = Body::Link(LinkRequest {
            source: file.r#ref,
            dir: Some(it.home),
            name: "named".into(),
            ..Default::default()
        });
        assert!(it.om.call_as(it.session, link).success());
        assert_eq!(it.om.keys(tables::UNLINKED).len(), 0);
    }
}

#[test]
fn an_orphan_from_before_the_finalization_counts_from_its_next_write() {
    let mut it = Rig::new("home");
    it.om.layout = Some(17);
    let (idle, file) = (it.unlinked(), it.unlinked());
    assert!(it.grow(&file, 15).success());
    it.om.layout = None;
    it.close(&idle);
    assert!(it.grow(&file, 16).success());
    assert_eq!(it.grow(&file, 21).status(), FULL);
    it.close(&file);
}

#[test]
fn fsck_finds_wrong_charges_and_counters_of_orphans() {
    let mut it = Rig::new("home");
    it.unlinked();
    let check = || {
        let list = ListExtents {
            limit: 1000,
            ..Default::default()
        };
        let (store, checkpoints) = (it.om.state.store().unwrap(), &it.om.state.checkpoints);
        let (_, found) = ops::admin::fsck::extents::list(list, &*store, checkpoints).unwrap();
        found.join("\n")
    };
    assert_eq!(check(), "");
    it.om.edit(tables::UNLINKED, |_, row| row.space += 7);
    assert!(check().contains("repair om quota --buckets /vol/bucket"));
    it.om.edit(tables::ORPHAN, |_, row| {
        row.charge.as_mut().unwrap().amount.as_mut().unwrap().space += 7;
    });
    assert!(check().contains("(unlinked and open)") && !check().contains("repair"));
    it.om.edit(tables::ORPHAN, |_, row| {
        (row.is_kept, row.charge) = (true, None)
    });
    assert!(check().contains("(draft "));
}

#[test]
fn a_recount_repairs_the_counters_of_orphans() {
    let mut it = Rig::new("home");
    let file = it.unlinked();
    assert_eq!(corrections(&it.om, it.root), []);
    it.om.edit(tables::UNLINKED, |_, row| row.space += 7);
    let request = CorrectUsageRequest {
        root: Some(it.root),
        corrections: corrections(&it.om, it.root),
        ..Default::default()
    };
    it.om.call(Body::CorrectUsage(request));
    it.close(&file);
}

#[test]
fn neither_replacements_nor_the_deletion_of_the_bucket_evade_the_quota() {
    let mut it = Rig::new("");
    // The content of a key is its name, and the session keeps each replaced file.
    let outcomes = [(); 3].map(|()| put(&mut it.om, "home/tmp/key"));
    assert_eq!(outcomes, [Status::Ok, Status::Ok, FULL]);
    it.om.call(delete_tree("home"));
    let request = DeleteBucketRequest {
        volume_name: "vol".into(),
        bucket_name: "bucket".into(),
    };
    assert!(
        it.om
            .call(Body::DeleteBucketRequest(request))
            .awaits_close()
    );
}

#[test]
fn an_open_for_writing_that_a_rewrite_has_overtaken_is_stale() {
    let mut it = Rig::new("home");
    let file = it.om.create(it.root, "log", InodeKind::File);
    let copy_of = Some(Box::new(CopiedKey {
        bucket_id: it.root.bucket_id,
        etag: ozone_om::state::content::etag::of(file.row.as_ref().unwrap()),
    }));
    assert_eq!(
        put_with(
            &mut it.om,
            KeyArgs {
                copy_of,
                ..args("log")
            }
        ),
        Status::Ok
    );
    let open = |write| {
        let mut request = OpenRequest::default();
        (request.r#ref, request.session, request.write) = (file.r#ref.clone(), it.session, write);
        let opened = ops::read(&Body::Open(request), &*it.om.state.store().unwrap());
        opened.err().map(|it| it.status())
    };
    assert_eq!([open(false), open(true)], [None, Some(Status::Stale)]);
}
