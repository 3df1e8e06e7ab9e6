//! The steps of a running restore, from a planner that would ignore locks.

use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::restore::restore_step::Action;
use ozone_proto::restore::*;

use super::*;

impl Vault {
    pub(crate) fn restore_attacks(&mut self) -> Vec<Body> {
        let (volume, bucket) = (|| "vol".to_owned(), || "bucket".to_owned());
        self.om
            .call(Body::CreateSnapshotRequest(CreateSnapshotRequest {
                volume_name: Some(volume()),
                bucket_name: Some(bucket()),
                snapshot_name: Some("source".into()),
                ..Default::default()
            }));
        let start = Body::RestoreSnapshot(RestoreSnapshotRequest {
            volume: volume(),
            bucket: bucket(),
            snapshot: "source".into(),
            undo_id: vec![7; 16].into(),
            ..Default::default()
        });
        let Some(Reply::RestoreSnapshot(RestoreResponse { job: Some(job) })) =
            self.om.call(start.clone()).body
        else {
            panic!("no job")
        };
        let locked = find(&self.om, &self.root, &self.address).1;
        let other = find(&self.om, &self.root, "other").1.object_id;
        let copy = InodeCopy {
            row: Some(InodeRow {
                object_id: job.first_id,
                extents: Vec::new(),
                ..locked.clone()
            }),
            ..Default::default()
        };
        let advance = |action| {
            Body::AdvanceRestore(AdvanceRestoreRequest {
                bucket_id: self.root.bucket_id,
                id: job.id,
                steps: vec![RestoreStep {
                    directory: self.file.dir.unwrap().parent_id,
                    name: self.file.name.clone(),
                    replaced: Some(ReplacedInode {
                        object_id: locked.object_id,
                        data_version: locked.data_version,
                        holders: None,
                    }),
                    action,
                    kept_date_ms: 0,
                }],
                ..Default::default()
            })
        };
        vec![
            start,
            advance(None),
            advance(Some(Action::Copy(copy))),
            advance(Some(Action::Link(other))),
            advance(Some(Action::Fetch(other))),
            advance(Some(Action::Attributes(InodeRow {
                mtime_ns: 1,
                ..locked.clone()
            }))),
            Body::CancelRestore(CancelRestoreRequest {
                volume: volume(),
                bucket: bucket(),
            }),
        ]
    }
}
