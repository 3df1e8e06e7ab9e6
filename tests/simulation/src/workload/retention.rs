//! Data that the OM deletes after days, and that must therefore outlast a run, whatever the clocks show.

use std::time::SystemTime;

use ozone_client::objects::{KeyName, NewKey, S3Key};
use ozone_client::wire::om::BucketLayoutProto;
use ozone_client::{Client, Result};
use ozone_model::hadoop::trash::checkpoint_name;

use super::{excuse, until_done};
use crate::admin::{Admin, VOLUME};
use crate::plan::Plan;
use crate::trace;

const UPLOAD: KeyName<'_> = KeyName {
    volume: VOLUME,
    bucket: "retention",
    key: "upload",
};

/// A file in a checkpoint of the trash, and an unfinished multipart upload.
pub(super) struct Retained<'a> {
    plan: &'a Plan,
    client: Client,
    trashed_key: String,
    upload_id: String,
}

impl<'a> Retained<'a> {
    pub(super) async fn start(plan: &'a Plan, admin: &Admin) -> Result<Self> {
        admin
            .create_bucket(UPLOAD.bucket, BucketLayoutProto::FileSystemOptimized)
            .await;
        let client = admin.client().clone();
        let trashed_key = format!(
            ".Trash/user/{}/file",
            checkpoint_name(SystemTime::now().into())
        );
        let file = KeyName {
            key: &trashed_key,
            ..UPLOAD
        };
        client
            .objects()
            .put_key(file, &b"thesis"[..], NewKey::default())
            .await?;
        let upload_id = client
            .objects()
            .begin_multipart(UPLOAD, S3Key::default(), None)
            .await?;
        Ok(Self {
            plan,
            client,
            trashed_key,
            upload_id,
        })
    }

    pub(super) async fn verify(&self) {
        let (objects, file) = (
            self.client.objects(),
            KeyName {
                key: &self.trashed_key,
                ..UPLOAD
            },
        );
        until_done(async || {
            excuse(self.plan, objects.head_object(file).await)?;
            let parts = objects.list_parts(UPLOAD, &self.upload_id, (0, 1)).await;
            excuse(self.plan, parts).map(drop)
        })
        .await;
        trace::event("retained", &self.trashed_key);
    }
}
