//! Snapshots, their diffs and their blocks stay exact while deleted files come back.

use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use ozone_proto::undelete::PurgeDeletedRequest;

use crate::quotas::corrections;
use crate::snapshots::model::Model;
use crate::undelete::{keep_deleted_files, kept_names, undelete};

#[test]
fn snapshots_stay_exact_while_deleted_files_come_back() {
    for seed in 1..=3 {
        let dir = tempfile::tempdir().unwrap();
        let mut model = Model::new(dir.path(), seed);
        keep_deleted_files(&mut model.om);
        model.om.has_caller = true;
        let mut restored = 0;
        for round in 1..=10 {
            (0..20).for_each(|_| model.step());
            model.reclaim_all();
            // Only a part of each tree comes back.
            let names = kept_names(&model.om, "")
                .into_iter()
                .skip(round % 2)
                .step_by(2);
            let to = if round % 4 == 0 {
                format!("to{round}")
            } else {
                String::new()
            };
            let before = model.live().len();
            let reply = model
                .om
                .call(Body::Undelete(undelete("", &to, names.collect())));
            assert_eq!(reply.status(), Status::Ok, "{}", reply.message());
            restored += model.live().len() - before;
            assert_eq!(corrections(&model.om, model.root), []);
        }
        assert!(restored > 10, "{restored}");
        model.snapshot();
        model.check_snapshots();
        let request = PurgeDeletedRequest {
            volume: "vol".into(),
            bucket: "bucket".into(),
            names: kept_names(&model.om, ""),
            ..Default::default()
        };
        assert_eq!(
            model.om.call(Body::PurgeDeleted(request)).status(),
            Status::Ok
        );
        model.check_blocks();
    }
}
