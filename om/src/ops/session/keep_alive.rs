//! KeepAlive and RenewLeases: the periodic requests of a session.
//!
//! Both skip the read barrier unless they read rows, so that a slow apply cannot expire a session. The runner confirms the
//! leadership on their arrival. That suffices for a lease, which the mount counts from the sending of its renewal.

use ozone_common::ids::SessionId;
use ozone_kv::Keys;
use ozone_om_schema::{OpenBlockKey, SessionScoped};
use ozone_proto::namespace::{
    BlockSource, KeepAliveRequest, KeepAliveResponse, RenewLeasesRequest, RenewLeasesResponse,
};

use crate::access::notices;
use crate::access::rights::{Access, Mounts};
use crate::error::{Result, refuse};
use crate::leader::Leader;
use crate::ops::operation::{LeaderOperation, Operation, RowBound, Serve, Targets, Verb};
use crate::ops::session::orphans::Orphans;
use crate::state::target::Target;
use crate::tables;

/// Most open files, and most open blocks, in one reply.
const MAX_LISTED_FILES: usize = 100_000;
const MAX_LISTED_BLOCKS: usize = 1000;

impl Operation for KeepAliveRequest {
    type Reply = KeepAliveResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::All,
        is_heartbeat: true,
        confirms_leadership: true,
        ..Verb::leader(Access::Authenticated, RowBound::Limited)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Session(self.session));
    }
}

impl LeaderOperation for KeepAliveRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let leader = ctx.leader;
        ctx.confirm_leadership(self.announcing || self.lists_holdings)
            .await?;
        let session = self.session;
        let Some(must_announce) = leader.open_files.keep_alive(session, leader.now()) else {
            return Err(refuse::session(session));
        };
        if let Some(counts) = &self.counts {
            leader.open_files.set_counts(session, counts);
        }
        let announces = self.announcing && [0, leader.tenure_id].contains(&self.tenure);
        if announces {
            leader.open_files.announced(session, &self.open_files);
            let orphans = Orphans::new(leader, ctx.proposer);
            let kept = orphans.of_session(session).await?;
            // The announcement lacks an unnamed file that was created after it was sent.
            orphans.drop_unopened(session, kept).await?;
        }
        let mut response = KeepAliveResponse {
            reannounce: must_announce && !announces,
            tenure: leader.tenure_id,
            authenticates: true,
            ..Default::default()
        };
        if self.lists_holdings {
            response.open_files = leader.open_files.of_session(session, MAX_LISTED_FILES);
            response.open_blocks = open_blocks(leader, session).await?;
        }
        Ok(response)
    }
}

async fn open_blocks(leader: &Leader, session: u64) -> Result<Vec<BlockSource>> {
    let blocks = leader.read(move |store| {
        let rows = store.view();
        let held: Keys<OpenBlockKey> = OpenBlockKey::of_session(SessionId(session));
        let keys = tables::OPEN_BLOCK.scan_keys(&rows, &held, MAX_LISTED_BLOCKS)?;
        let block = |key: OpenBlockKey| BlockSource {
            container: key.block.container.0,
            local: key.block.local.0,
            ..Default::default()
        };
        Ok(keys.into_iter().map(block).collect::<Vec<_>>())
    });
    blocks.await
}

impl Operation for RenewLeasesRequest {
    type Reply = RenewLeasesResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::All,
        is_heartbeat: true,
        confirms_leadership: true,
        ..Verb::leader(Access::Authenticated, RowBound::Limited)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Session(self.session));
    }
}

impl LeaderOperation for RenewLeasesRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let leader = ctx.leader;
        ctx.confirm_leadership(leader.grants.acks_reset(self))
            .await?;
        let Some(must_announce) = leader.open_files.keep_alive(self.session, leader.now()) else {
            return Err(refuse::session(self.session));
        };
        if must_announce && self.is_resting {
            // It sends no keepalives, except after a reset.
            leader.grants.demand_reset(self);
        }
        // No directory delegations on a nearly full disk: the buffered changes might not fit.
        let may_delegate = !leader.group.is_out_of_space();
        let orphans = Orphans::new(leader, ctx.proposer);
        // Read before the session receives further notices.
        let kept = match leader.grants.acks_reset(self) {
            true => orphans.of_session(self.session).await?,
            false => Vec::new(),
        };
        let is_open = |file| leader.open_files.may_have_open(self.session, file);
        leader.grants.take_back(self, is_open);
        let mut response = leader.grants.renew(self, may_delegate).await;
        if self.is_resting {
            // It has sent no keepalives during the poll.
            leader.open_files.keep_alive(self.session, leader.now());
        }
        if let Some(caller) = ctx.principal.clone().filter(|it| it.is_confined) {
            let named = notices::directories(&response.invalidations);
            let listable = leader.read_cached(move |rows| notices::listable(&caller, &named, rows));
            // A failed read must not cost the session its leases.
            let listable = Box::pin(listable).await.unwrap_or_default();
            notices::hide_names(&mut response.invalidations, &listable);
        }
        orphans.drop_unopened(self.session, kept).await?;
        Ok(response)
    }
}
