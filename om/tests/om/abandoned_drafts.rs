//! The changes after which an abandoned draft keeps its name, and stays unpublished.

use ozone_om::state::namespace;
use ozone_om::tables;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{RenameKeyRequest, Status};

use crate::object_store::object_store;
use crate::objects::{args, put};
use crate::quotas::{corrections, set_quota};
use crate::support::{Om, id, inline, rename};

/// Commits to an object of three bytes, and abandons that. Returns the numbers of named, set-aside and deleted drafts.
fn abandon_after(layout: Option<u32>, changes: Vec<CommitRequest>) -> [usize; 3] {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    om.layout = layout;
    let (root, session) = (object_store(&mut om), om.open_session());
    let file = create(&mut om, session, root, "log");
    let at = || file.r#ref.clone();
    let commit = |change| {
        Body::Commit(CommitRequest {
            r#ref: at(),
            session,
            ..change
        })
    };
    let mut steps = vec![
        commit(write(0)),
        Body::Publish(PublishRequest {
            r#ref: at(),
            session,
            ..Default::default()
        }),
    ];
    steps.extend(changes.into_iter().map(commit));
    let holders = Some(OpenHolders {
        object_id: id(&file),
        sessions: Vec::new(),
    });
    steps.push(Body::AbandonDraft(AbandonDraftRequest {
        r#ref: at(),
        holders,
        ..Default::default()
    }));
    for step in steps {
        assert_eq!(om.call_as(session, step).status(), Status::Ok);
    }
    [
        om.rows(tables::INODE),
        om.rows(tables::ORPHAN),
        om.rows(tables::DELETED),
    ]
}

fn create(om: &mut Om, session: u64, root: DirRef, name: &'static str) -> Inode {
    let create = CreateRequest {
        dir: Some(root),
        name: name.into(),
        kind: InodeKind::File.into(),
        ..Default::default()
    };
    let Some(Reply::Create(CreateResponse {
        inode: Some(file), ..
    })) = om.call_as(session, Body::Create(create)).body
    else {
        panic!("no file");
    };
    file
}

fn write(offset: u64) -> CommitRequest {
    CommitRequest {
        extents: vec![inline(offset, b"abc")],
        ..Default::default()
    }
}

#[test]
fn a_draft_keeps_its_name_unless_a_byte_of_its_object_has_changed() {
    assert_eq!(abandon_after(None, vec![write(3), write(3)]), [1, 0, 0]);
    assert_eq!(abandon_after(None, vec![write(2), write(5)]), [0, 1, 0]);
    let hole = CommitRequest {
        holes: vec![ByteRange {
            offset: 0,
            length: 1,
        }],
        ..write(3)
    };
    assert_eq!(abandon_after(None, vec![hole]), [0, 1, 0]);
}

#[test]
fn the_last_layout_keeps_no_draft() {
    assert_eq!(abandon_after(Some(17), vec![write(3)]), [0, 0, 1]);
}

/// A bucket with the object `dir/good` of 8 bytes, and the draft `dir/half` of 3 bytes. The session of its writer has just
/// ended, and the leader has not marked it yet.
struct Rig {
    pub(crate) om: Om,
    pub(crate) root: DirRef,
    pub(crate) session: u64,
    draft: Option<InodeRef>,
    _dir: tempfile::TempDir,
}

impl Rig {
    fn new(layout: Option<u32>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut om = Om::open(dir.path());
        om.layout = layout;
        let (root, session) = (object_store(&mut om), om.open_session());
        assert_eq!(put(&mut om, "dir/good"), Status::Ok);
        let draft = create(&mut om, session, root, "dir/half").r#ref;
        let mut it = Self {
            om,
            root,
            session,
            draft,
            _dir: dir,
        };
        it.run(Body::Commit(CommitRequest {
            r#ref: it.draft.clone(),
            session,
            ..write(0)
        }));
        it.run(Body::CloseSession(CloseSessionRequest {
            session,
            ..Default::default()
        }));
        it.session = it.om.open_session();
        it
    }

    fn run(&mut self, body: Body) {
        let reply = self.om.call_as(self.session, body);
        assert_eq!(reply.status(), Status::Ok, "{}", reply.message());
        assert_eq!(corrections(&self.om, self.root), []);
    }

    fn rename_in_batch(&mut self) {
        let request = rename(self.root, "dir/half", self.root, "dir/good");
        let target = self.object("dir/good").unwrap();
        let part = BatchPart {
            change: Some(batch_part::Change::Rename(request)),
            precondition: Some(Precondition {
                moved_id: self.draft.as_ref().unwrap().object_id,
                removed_id: target.object_id,
                content_token: target.content_stamp.map_or(0, |it| it.index),
                ..Default::default()
            }),
            ..Default::default()
        };
        self.run(Body::Batch(BatchRequest {
            parts: vec![part],
            ..Default::default()
        }));
        assert!(
            self.om
                .keys(tables::DRAFT)
                .iter()
                .all(|it| !it.ends_with(b"dir/half"))
        );
    }

    fn publish(&mut self, is_reader: bool) {
        self.run(Body::Publish(PublishRequest {
            r#ref: self.draft.clone(),
            session: self.session,
            is_reader,
            ..Default::default()
        }));
    }

    fn object(&self, key: &str) -> Option<InodeRow> {
        let store = self.om.state.store().unwrap();
        namespace::child(&*store, &self.root, key.as_bytes())
            .unwrap()
            .map(|it| it.row)
    }
}

#[test]
fn a_displaced_object_keeps_its_content_and_its_rights_until_a_writer_publishes() {
    let mut it = Rig::new(None);
    let mode = it.object("dir/good").unwrap().mode;
    it.rename_in_batch();
    it.run(Body::SetAttr(SetAttrRequest {
        r#ref: it.draft.clone(),
        mode: Some(0o777),
        ..Default::default()
    }));
    it.publish(true);
    assert_eq!(
        it.object("dir/good").map(|row| (row.size, row.mode)),
        Some((8, mode))
    );
    it.publish(false);
    assert_eq!(it.object("dir/good").unwrap().size, 3);
}

#[test]
fn a_displaced_object_and_its_draft_never_move_together() {
    let mut it = Rig::new(None);
    it.rename_in_batch();
    it.run(Body::RenamePrefix(RenamePrefixRequest {
        root: Some(it.root),
        from: "dir/".into(),
        to: "public/".into(),
        session: it.session,
        ..Default::default()
    }));
    assert_eq!([it.om.rows(tables::KEY), it.om.rows(tables::INODE)], [0, 1]);

    let mut it = Rig::new(None);
    it.rename_in_batch();
    it.om.call(Body::RenameKeyRequest(RenameKeyRequest {
        key_args: args("dir/good"),
        to_key_name: "moved".into(),
        update_id: None,
    }));
    assert_eq!(it.object("moved").unwrap().size, 8);
    assert_eq!(
        [
            it.om.keys(tables::DRAFT).len(),
            it.om.keys(tables::KEPT_DRAFT).len()
        ],
        [0, 1]
    );
}

#[test]
fn a_rename_publishes_any_draft_in_the_last_layout() {
    let mut it = Rig::new(Some(17));
    it.rename_in_batch();
    assert_eq!(it.object("dir/good").unwrap().size, 3);
}

#[test]
fn a_draft_that_was_set_aside_is_recovered_in_a_bucket_over_its_quota() {
    let mut it = Rig::new(None);
    assert_eq!(put(&mut it.om, "dir/half"), Status::Ok);
    assert_eq!(set_quota(&mut it.om, "", None, Some(2)), Status::Ok);
    it.run(Body::RecoverDraft(RecoverDraftRequest {
        volume: "vol".into(),
        bucket: "bucket".into(),
        key: "dir/half".into(),
        id: it.draft.as_ref().unwrap().object_id,
        to_key: "recovered".into(),
    }));
    assert_eq!(put(&mut it.om, "more"), Status::QuotaExceeded);
}
