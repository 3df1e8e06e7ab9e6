//! The versions that a rename drops from the history of their first key.

use ozone_proto::namespace::{
    CreateRequest, DirRef, InodeKind, InodeRef, PublishRequest, SetAttrRequest,
};
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;

use crate::object_store::object_store;
use crate::objects::delete;
use crate::support::{Om, rename};
use crate::versions::{list, remove, set_versioning};

pub(crate) struct Mount {
    pub(crate) om: Om,
    root: DirRef,
    pub(crate) session: u64,
}

impl Mount {
    fn send(&mut self, body: Body) -> Option<Reply> {
        let response = self.om.call_as(self.session, body);
        assert_eq!(response.status(), Status::Ok, "{:?}", response.message);
        response.body
    }

    /// Creates or edits the file `old`.
    pub(crate) fn save(&mut self, size: u64) {
        let Some(Reply::Create(created)) = self.send(Body::Create(CreateRequest {
            dir: Some(self.root),
            name: "old".into(),
            kind: InodeKind::File.into(),
            ..Default::default()
        })) else {
            panic!("no file")
        };
        let file: Option<InodeRef> = created.inode.unwrap().r#ref;
        self.send(Body::SetAttr(SetAttrRequest {
            r#ref: file.clone(),
            size: Some(size),
            ..Default::default()
        }));
        self.send(Body::Publish(PublishRequest {
            r#ref: file,
            session: self.session,
            ..Default::default()
        }));
    }
}

/// Returns the sizes in the history of `old` after its rename, the newest first. A marker has 0.
pub(crate) fn history_after(before: impl FnOnce(&mut Mount)) -> Vec<u64> {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = (object_store(&mut om), om.open_session());
    set_versioning(&mut om, true);
    let mut mount = Mount { om, root, session };
    before(&mut mount);
    mount.send(Body::Rename(rename(root, "old", root, "new")));
    let all = list(&mut mount.om, 10, "", |_, _| {}).objects;
    assert_eq!(all[0].key(), "new");
    all[1..].iter().map(|it| it.size()).collect()
}

#[test]
fn a_rename_uncovers_no_older_version() {
    let reuse = |it: &mut Mount| {
        it.save(5);
        assert_eq!(delete(&mut it.om, "old"), Status::Ok);
        it.save(7);
    };
    assert_eq!(history_after(reuse), [0, 5]);
    let without_marker = |it: &mut Mount| {
        reuse(it);
        let all = list(&mut it.om, 10, "", |_, _| {}).objects;
        remove(&mut it.om, &all[1]);
    };
    assert_eq!(history_after(without_marker), [0, 7, 5]);
}
