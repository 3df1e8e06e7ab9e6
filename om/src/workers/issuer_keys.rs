//! Follows the keys of the issuers, so that a withdrawn key ends, and a new one is stored before an outage.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use tokio_util::sync::CancellationToken;

use crate::access::issuers;
use crate::error::Result;
use crate::ops::sign_in::published;
use crate::request::runner::Runner;

/// Pacing.
const INTERVAL: Duration = Duration::from_secs(300);

pub(crate) struct IssuerKeys(pub(crate) Arc<Runner>);

#[boxed_async]
impl Worker for IssuerKeys {
    fn name(&self) -> String {
        "issuer-keys".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> std::result::Result<Next, WorkError> {
        gate.run_until_cancelled(refresh_all(&self.0))
            .await
            .transpose()?;
        Ok(Next::After(INTERVAL))
    }
}

async fn refresh_all(runner: &Runner) -> Result<()> {
    let leader = &runner.leader;
    let all = leader.read(issuers::all).await?;
    leader
        .discoveries
        .retain(|name| all.iter().any(|(it, _)| it == name));
    for (issuer, _) in &all {
        published::refresh(issuer, leader, runner).await?;
    }
    Ok(())
}
