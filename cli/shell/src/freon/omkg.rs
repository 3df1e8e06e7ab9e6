//! `ozone freon omkg`: creates empty keys by CreateKey and CommitKey, without datanodes.

use std::sync::Arc;

use ozone_client::Client;
use ozone_client::wire::om::om_request::Body as Request;
use ozone_client::wire::om::om_response::Body as Reply;
use ozone_client::wire::om::{CommitKeyRequest, CreateKeyRequest, KeyArgs};

use super::TargetBucket;
use super::ockg::ensure_bucket;
use super::runner::RunOptions;
use crate::error::Result;
use crate::shell::Shell;

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Omkg {
    #[command(flatten)]
    run: RunOptions,
    #[command(flatten)]
    target: TargetBucket,
}

impl Omkg {
    pub(super) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let client = Arc::new(self.target.client(shell).await?);
        ensure_bucket(client.objects(), &self.target).await?;
        let (target, prefix) = (self.target, self.run.prefix());
        let create = move |number| {
            let client = client.clone();
            let key = KeyArgs {
                volume_name: target.volume.clone(),
                bucket_name: target.bucket.clone(),
                key_name: format!("{prefix}/{number}"),
                ..Default::default()
            };
            async move { create(&client, key).await.map(|()| 0) }
        };
        let report = self.run.run("key-create", create).await?;
        report.conclude()
    }
}

async fn create(client: &Client, key_args: KeyArgs) -> Result<()> {
    let create = CreateKeyRequest {
        key_args: key_args.clone(),
        ..Default::default()
    };
    let client_id = client.call_om(Request::CreateKeyRequest(create), |reply| match reply {
        Reply::CreateKeyResponse(created) => created.id,
        _ => None,
    });
    let commit = CommitKeyRequest {
        key_args,
        client_id: client_id.await?,
        ..Default::default()
    };
    Ok(client
        .call_om(Request::CommitKeyRequest(commit), |_| Some(()))
        .await?)
}
