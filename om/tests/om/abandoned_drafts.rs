//! The changes after which an abandoned draft keeps its name.

use ozone_om::tables;
use ozone_proto::namespace::*;
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;

use crate::object_store::object_store;
use crate::support::{Om, id, inline};

/// Commits to an object of three bytes, and abandons that. Returns the numbers of named, set-aside and deleted drafts.
fn abandon_after(layout: Option<u32>, changes: Vec<CommitRequest>) -> [usize; 3] {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    om.layout = layout;
    let (root, session) = (object_store(&mut om), om.open_session());
    let create = CreateRequest {
        dir: Some(root),
        name: "log".into(),
        kind: InodeKind::File.into(),
        ..Default::default()
    };
    let Some(Reply::Create(CreateResponse {
        inode: Some(file), ..
    })) = om.call_as(session, Body::Create(create)).body
    else {
        panic!("no file");
    };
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
