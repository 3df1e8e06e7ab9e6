//! Polls SCM's leader for the trust list.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_proto::scm::{GetTrustListRequest, TrustList};
use ozone_rpc::channel::ClientIdentity;
use prost::Message;

use super::missing_from;
use crate::credentials::{CredentialError, blocking, read_optional, write_file};
use crate::identity::Role;
use crate::live::LiveCredentials;
use crate::signer::{Connection, SecurityClient, SignError, Signer, polling_policy};
use crate::tls::client_config;

/// Pause between the polls of a server. It bounds the delay of a revocation.
pub(crate) const SERVER_INTERVAL: Duration = Duration::from_secs(2);
const DEADLINE: Duration = Duration::from_secs(3);
/// A server's copy of the list, beside its certificates.
const FILE: &str = "trust.list";
const DIR: &str = "certs";

/// Applies the copy of the server whose credentials are in `dir`, so that revocations hold without a reply from SCM.
/// Fails if the copy is unreadable or malformed.
pub async fn load_copy(
    live: &LiveCredentials,
    dir: &Path,
    now_ms: u64,
) -> Result<(), CredentialError> {
    let path = dir.join(DIR).join(FILE);
    let reading = path.clone();
    let content = blocking(move || read_optional(reading))
        .await?
        .unwrap_or_default();
    let list = TrustList::decode(&content[..]).map_err(|error| CredentialError::Malformed {
        path,
        reason: format!("{error}: remove the file, and SCM sends the list again"),
    })?;
    live.learn(list, now_ms)
}

/// Keeps the trust list of a process current.
pub(crate) struct Follower {
    live: Arc<LiveCredentials>,
    scm: Connection,
    clock: Arc<dyn Clock>,
    next: GetTrustListRequest,
}

impl Follower {
    pub(crate) fn new(
        live: &Arc<LiveCredentials>,
        signer: &Signer,
    ) -> Result<Self, CredentialError> {
        let live = live.for_upkeep();
        Ok(Self {
            scm: signer.connect(
                ClientIdentity::Tls(client_config(&live)?),
                polling_policy(DEADLINE),
            ),
            live,
            clock: signer.clock.clone(),
            next: GetTrustListRequest::default(),
        })
    }

    /// Fetches and applies the list.
    pub(crate) async fn poll(&mut self) -> Result<(), SignError> {
        let request = self.next.clone();
        let send = move |mut client: SecurityClient| {
            let request = request.clone();
            async move { client.get_trust_list(request).await }
        };
        let reply = self.scm.call(send).await?;
        if let Some(list) = reply.list {
            self.live.learn(list.clone(), self.clock.wall_ms())?;
            if self.live.credentials().summary()?.subject.role == Role::Om {
                self.next.lost =
                    missing_from(&list.revocations, &self.live.checks().list.revocations);
            }
        }
        self.next.digest = reply.digest;
        Ok(())
    }

    /// Polls without end, and keeps a copy with the credentials in `dir`.
    pub(crate) async fn run(mut self, dir: PathBuf) {
        let (mut saved, mut has_failed) = (self.live.checks(), false);
        loop {
            let mut outcome = self.poll().await;
            let current = self.live.checks();
            if current.list != saved.list {
                let (dir, content) = (dir.join(DIR), current.list.encode_to_vec());
                match blocking(move || write_file(&dir, FILE, &content, 0o644)).await {
                    Ok(()) => saved = current,
                    Err(error) => outcome = Err(error.into()),
                }
            }
            if let (Err(error), false) = (&outcome, has_failed) {
                tracing::warn!(%error, "cannot update the list of revoked certificates: using the last one");
            }
            has_failed = outcome.is_err();
            let pause = self.clock.until_tick(SERVER_INTERVAL);
            self.clock.sleep(pause).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use ozone_rpc::failover::not_leader;

    use super::*;
    use crate::ca::tests::Cluster;

    #[tokio::test]
    async fn a_poll_asks_an_scm_without_a_leader_only_a_few_times() {
        let signer = Signer::new(vec!["127.0.0.1:1".to_owned()]);
        let now_ms = signer.clock.wall_ms();
        let live = LiveCredentials::new(Cluster::new(now_ms).issue(Role::Om, 3, now_ms)).unwrap();
        let (follower, calls) = (Follower::new(&live, &signer).unwrap(), Cell::new(0));
        let refuse = |_| {
            calls.set(calls.get() + 1);
            std::future::ready(Err::<tonic::Response<()>, _>(not_leader(None)))
        };
        follower.scm.call(refuse).await.unwrap_err();
        assert!((1..=12).contains(&calls.get()), "{calls:?}");
    }
}
