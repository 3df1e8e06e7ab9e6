//! The leader's calls to the backups of all OMs.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use ozone_backup::Backups;
use ozone_proto::backup::backup_service_client::BackupServiceClient;
use ozone_proto::backup::{Coverage, CreateRequest, GetCoverageRequest, Reason};
use ozone_raft::MemberRole;
use ozone_rpc::channel::Channels;
use tokio::time::{Instant, timeout};

/// Pacing. After a majority has its backups, the others get as long again, and at least this long.
const MIN_STRAGGLER_WAIT: Duration = Duration::from_secs(3);
/// Deadline. A longer backup continues, and the next attempt builds on it.
pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(600);

/// The client address of another OM, or `None` for this one.
type Voter = Option<String>;

fn voters(backups: &Backups) -> HashSet<Voter> {
    let peers = backups.peers().into_iter();
    peers
        .filter(|peer| peer.role != MemberRole::Learner)
        .map(|peer| Some(peer.info.client_address))
        .chain([None])
        .collect()
}

/// Returns bounds that hold for the newest backup of each OM. All must answer: a silent one or a learner may have the very newest.
pub(super) async fn coverage_of_all(
    backups: &Arc<Backups>,
    channels: &Arc<Channels>,
) -> Option<Coverage> {
    let mut calls = FuturesUnordered::new();
    calls.push(coverage(backups.clone(), channels.clone(), None).boxed());
    for peer in backups.peers() {
        let voter = Some(peer.info.client_address);
        calls.push(coverage(backups.clone(), channels.clone(), voter).boxed());
    }
    let mut all = calls.next().await??;
    while let Some(reply) = calls.next().await {
        let one = reply?;
        all.index = all.index.min(one.index);
        all.oldest_index = all.oldest_index.min(one.oldest_index);
        all.end_index = all.end_index.max(one.end_index);
    }
    Some(all)
}

async fn coverage(
    backups: Arc<Backups>,
    channels: Arc<Channels>,
    voter: Voter,
) -> Option<Coverage> {
    let Some(address) = &voter else {
        return backups.coverage().await.ok();
    };
    let mut client = BackupServiceClient::new(channels.get(address).ok()?);
    let reply = client.get_coverage(GetCoverageRequest {}).await.ok()?;
    Some(reply.into_inner())
}

/// Asks each voter that is not `done` for a backup. Returns the time until a majority is done, so that no loss of hosts
/// that the service survives loses all of them.
pub(super) async fn back_up_all(
    backups: &Arc<Backups>,
    channels: &Arc<Channels>,
    done: &mut HashSet<Voter>,
) -> Option<Duration> {
    let voters = voters(backups);
    done.retain(|voter| voters.contains(voter));
    let (start, mut calls) = (Instant::now(), FuturesUnordered::new());
    for voter in voters.difference(done) {
        calls.push(back_up(backups.clone(), channels.clone(), voter.clone()).boxed());
    }
    while done.len() <= voters.len() / 2 {
        done.extend(calls.next().await?);
    }
    let took = start.elapsed();
    // The calls outlast the wait: a member takes no backup for a call that has ended.
    let others = tokio::spawn(timeout(ATTEMPT_TIMEOUT, calls.count()));
    let _ = timeout(took.max(MIN_STRAGGLER_WAIT), others).await;
    Some(took)
}

/// Returns `voter` if it has taken a backup.
async fn back_up(backups: Arc<Backups>, channels: Arc<Channels>, voter: Voter) -> Option<Voter> {
    match &voter {
        None => backups.create(Reason::Compaction).await.ok()?,
        Some(address) => {
            let mut client = BackupServiceClient::new(channels.get(address).ok()?);
            let request = CreateRequest {
                reason: Reason::Compaction.into(),
            };
            client.create(request).await.ok()?.into_inner()
        }
    };
    Some(voter)
}
