//! Rows that file handles and unnamed files need are removed with their inodes.

use ozone_om::tables;
use ozone_proto::namespace::*;
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;

use crate::support::{Om, inline, unlink};

fn create_unnamed(om: &mut Om, dir: DirRef, session: u64) -> Inode {
    let response = om.call(Body::Create(CreateRequest {
        dir: Some(dir),
        kind: InodeKind::File.into(),
        unnamed: true,
        session,
        ..Default::default()
    }));
    let Some(Reply::Create(created)) = response.body else {
        panic!("{response:?}");
    };
    let file = created.inode.unwrap();
    om.commit(&file, session, vec![inline(0, b"data")]);
    file
}

fn link(om: &mut Om, file: &Inode, dir: DirRef, name: &'static str) -> Status {
    let request = LinkRequest {
        source: file.r#ref.clone(),
        dir: Some(dir),
        name: name.into(),
        known_dir: None,
    };
    om.call(Body::Link(request)).status()
}

#[test]
fn an_unnamed_file_ends_with_its_session_unless_it_has_a_name_by_then() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    let [kept, removed, _] = [(); 3].map(|()| create_unnamed(&mut om, root, session));
    assert_eq!(link(&mut om, &kept, root, "kept"), Status::Ok);
    assert_eq!(link(&mut om, &removed, root, "removed"), Status::Ok);
    om.call(unlink(root, "removed", false, None));
    assert_ne!(link(&mut om, &removed, root, "again"), Status::Ok);
    om.call(Body::CloseSession(CloseSessionRequest {
        session,
        ..Default::default()
    }));
    om.purge();
    let rows = [
        om.rows(tables::ORPHAN),
        om.rows(tables::FILE),
        om.rows(tables::INLINE),
    ];
    assert_eq!(rows, [0, 1, 1]);
    assert_eq!(om.rows(tables::LOCATION), 2, "the bucket and one file");
}
