//! Encrypts the S3 secrets that were stored before an upgrade.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_kv::Keys;
use ozone_macros::boxed_async;
use ozone_om_schema::AccessId;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{EncryptS3SecretsRequest, EncryptedS3Secret};
use ozone_security::data_keys::is_encrypted;
use ozone_security::digest;
use prost::Message;
use tokio_util::sync::CancellationToken;

use crate::error::Result;
use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::store::Store;
use crate::tables;

/// Rows in one command.
const PAGE: usize = 64;
/// A later pass finds the secrets of requests that were under way during the first one.
const INTERVAL: Duration = Duration::from_secs(3600);

pub(crate) struct EncryptSecrets(pub(crate) Arc<Runner>);

#[boxed_async]
impl Worker for EncryptSecrets {
    fn name(&self) -> String {
        "encrypt-secrets".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        gate.run_until_cancelled(encrypt_all(&self.0))
            .await
            .transpose()?;
        Ok(Next::After(INTERVAL))
    }
}

async fn encrypt_all(runner: &Runner) -> Result<()> {
    let mut last: Option<AccessId> = None;
    loop {
        let after = last.take();
        let scan = move |rows: &Store| {
            tables::S3_SECRET.scan(rows, &Keys::all().after(after.as_ref()), PAGE)
        };
        let mut secrets = Vec::new();
        for (id, old) in runner.leader.read(scan).await? {
            let mut row = old.clone();
            for secret in [&mut row.secret, &mut row.parent_secret] {
                if !secret.is_empty() && !is_encrypted(secret) {
                    runner.leader.encrypt_secret(secret).await?;
                }
            }
            if row != old {
                secrets.push(EncryptedS3Secret {
                    access_id: id.to_string(),
                    digest: digest(&old.encode_to_vec()).into(),
                    row,
                });
            }
            last = Some(id);
        }
        if !secrets.is_empty() {
            let request = EncryptS3SecretsRequest { secrets };
            runner
                .propose_checked(Body::EncryptS3Secrets(request))
                .await?;
        }
        if last.is_none() {
            return Ok(());
        }
    }
}
