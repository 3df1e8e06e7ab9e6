//! The number of rows that a snapshot diff reads, and that its change log keeps.

use ozone_om::tables;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;

use super::model::Model;
use crate::support::{id, rename, unlink};

#[test]
fn the_change_log_does_not_grow_with_repeated_changes_or_temporary_names() {
    let dir = tempfile::tempdir().unwrap();
    let mut model = Model::new(dir.path(), 1);
    let root = model.root;
    model.om.create(root, "document", InodeKind::File);
    model.snapshot();
    for round in 0..10 {
        let [draft, link, scratch] = ["draft", "link", "scratch"].map(|it| format!("{it}{round}"));
        model.om.create(root, &draft, InodeKind::File);
        model
            .om
            .call(Body::Rename(rename(root, &draft, root, "document")));

        let source = model.om.create(root, &draft, InodeKind::File).r#ref;
        let linked = model.om.call(Body::Link(LinkRequest {
            source,
            dir: Some(root),
            name: link.clone().into(),
            known_dir: None,
        }));
        assert!(linked.success());
        model.om.call(unlink(root, &draft, false, None));
        model.om.call(unlink(root, &link, false, None));

        let parent_id = id(&model.om.create(root, &scratch, InodeKind::Directory));
        model
            .om
            .create(DirRef { parent_id, ..root }, "part", InodeKind::File);
        model.delete_tree();
        model.reclaim_all();
        assert_eq!(model.om.keys(tables::CHANGE_LOG).len(), 1, "round {round}");
    }
    model.snapshot();
    model.check_snapshots();
}

#[test]
fn the_change_log_does_not_grow_with_snapshots_that_come_and_go_after_an_older_one() {
    let dir = tempfile::tempdir().unwrap();
    let mut model = Model::new(dir.path(), 1);
    let root = model.root;
    for round in 0..9 {
        model.snapshot();
        if round > 1 {
            model.delete_nth_snapshot(1);
            model.reclaim_all();
        }
        for name in ["a", "b", "c"] {
            model.om.create(root, "draft", InodeKind::File);
            model
                .om
                .call(Body::Rename(rename(root, "draft", root, name)));
        }
        assert!(
            model.om.keys(tables::CHANGE_LOG).len() <= 6,
            "round {round}"
        );
    }
    model.snapshot();
    model.check_snapshots();
}
