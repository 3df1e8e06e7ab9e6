//! The leader's part of follower reads: it makes the buffered changes of other clients visible, as for a read of its own.

use std::time::Duration;

use futures::future::join_all;
use ozone_proto::om::{OmRequest, ReadIndexRequest, ReadIndexResponse};

use super::Runner;
use crate::error::{Result, refuse};
use crate::leader::grants::Scope;
use crate::ops::identity;
use crate::request::call::Call;
use crate::request::read;
use crate::request::targets::{RequestTargets, footprint};

/// How long the other reads of a batch wait for the recalls of one. A slower read is repeated at the leader.
const RECALL_TIMEOUT: Duration = Duration::from_millis(100);

impl Runner {
    /// Returns the index from which a follower may serve the reads.
    pub(crate) async fn read_index(&self, request: &ReadIndexRequest) -> Result<ReadIndexResponse> {
        let recalls = request.reads.iter().map(async |read| {
            tokio::select! {
                biased;
                recalled = self.recall_for(read) => recalled.is_ok(),
                () = self.leader.clock.sleep(RECALL_TIMEOUT) => false,
            }
        });
        let recalled = (0..).zip(join_all(recalls).await);
        let refused = recalled
            .filter_map(|(at, done)| (!done).then_some(at))
            .collect();
        let index = self.leader.tenure.read_index().await?;
        Ok(ReadIndexResponse { index, refused })
    }

    async fn recall_for(&self, read: &OmRequest) -> Result<()> {
        // The follower checks the rights.
        let call = &Call {
            principal: None,
            ..Call::plan(read)?
        };
        let body = call.body;
        if !body.is_follower_read() {
            return Err(refuse::not_supported());
        }
        if !identity::is_acl_switch_recorded(&self.leader) {
            return Err(refuse::invalid("only the leader knows that ACLs are on"));
        }
        if read
            .user_info
            .as_ref()
            .is_some_and(|it| !identity::is_account_current(it.user_name(), &self.leader))
        {
            return Err(refuse::invalid(
                "the leader must renew the caller's account",
            ));
        }
        let targets = RequestTargets::of(body);
        self.check_sessions(call, &targets)?;
        if read::snapshot_of(body, &targets).is_some() {
            return Ok(());
        }
        let guard = self.enter(call, targets).await?;
        self.recall(read, &guard).await?;
        // Without delegations, all changes that were acknowledged before the read are in the log.
        while guard.meets_delegations() {
            let mut found = if call.verb.checks_unread_path {
                // Only the follower's check of rights reads the path of the key to write.
                footprint::resolve(call, None, &self.leader).await?
            } else {
                read::read_recorded(
                    &self.leader,
                    call,
                    Box::new(body.clone()),
                    self.bytes_of(call, &guard),
                    Vec::new(),
                )
                .await?
                .footprint
            };
            // As if changed, so that no mount moves a delegated directory into them before the follower reads.
            let roots = guard.buckets().iter().copied().map(Scope::root);
            for dir in Vec::from_iter(found.directories().map(|(dir, _)| dir).chain(roots)) {
                found.change(dir);
            }
            if guard.cover(&found) {
                break;
            }
            self.recall(read, &guard).await?;
        }
        if self.meets_write_leases(&guard) {
            Box::pin(self.recall_tails(call, &guard)).await?;
        }
        Ok(())
    }
}
