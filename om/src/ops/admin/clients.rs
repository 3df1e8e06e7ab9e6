//! ListClients, EvictClient and ReportDeath: the sessions of mounts, seen and ended from outside. No verb here waits for
//! a recall.

use ozone_common::ids::SessionId;
use ozone_kv::Keys;
use ozone_om_schema::{BucketLocksKey, SessionLockKey, SessionScoped};
use ozone_proto::monitor::{
    EvictClientRequest, EvictClientResponse, ListClientsRequest, ListClientsResponse, LockReport,
    MountReport,
};
use ozone_proto::namespace::{CloseSessionRequest, ReportDeathRequest, ReportDeathResponse};
use ozone_proto::om::om_request::Body;

use crate::access::rights::{Access, Mounts};
use crate::error::{Result, refuse};
use crate::leader::Leader;
use crate::ops::draft::abandon;
use crate::ops::operation::{LeaderOperation, Operation, RowBound, Serve, Targets, Verb};
use crate::ops::session::eviction::{Cause, evict};
use crate::state::locks::{bucket_locks, file_locks};
use crate::state::reads::paths::Place;
use crate::state::retry_cache::ClientId;
use crate::store::rows::Rows;
use crate::tables;

const MAX_SESSIONS: usize = 10_000;
/// Maximum number of listed buckets, and of listed locks, of one session.
const MAX_BUCKETS: usize = 16;
const MAX_LOCKS_OF_SESSION: usize = 100;
/// A listing visits no further session once it has this many locks.
const MAX_LOCKS: usize = 1000;

/// Describes the sessions that may have leases.
pub(crate) fn mount_reports(leader: &Leader, rows: &impl Rows) -> Result<Vec<MountReport>> {
    let (mut mounts, now) = (Vec::new(), leader.now());
    for (_, session) in tables::SESSION.scan(rows, &Keys::all(), MAX_SESSIONS)? {
        let Some(silence) = leader
            .open_files
            .silence(session.id, now)
            .filter(|_| !session.without_leases)
        else {
            continue;
        };
        let held = leader.grants.held_by(session.id);
        let silent = held.age.min(silence);
        let buckets = held.buckets.iter().take(MAX_BUCKETS);
        mounts.push(MountReport {
            session: session.id,
            protocol: leader.open_files.protocol(session.id),
            silent_ms: u64::try_from(silent.as_millis()).unwrap_or(u64::MAX),
            buckets: buckets
                .map(|bucket| Place::Object(*bucket).path(rows))
                .collect(),
            leases: held.inodes as u64,
            locks: session.locks,
            postponed_jobs: leader.waits.postponed_by(session.id, now),
            recovered: leader.open_files.recovered_files(session.id),
            description: session.description,
        });
    }
    Ok(mounts)
}

/// Returns the first locks and lock delegations of a session, and whether it may have more.
fn locks_of(session: u64, rows: &impl Rows) -> Result<(Vec<LockReport>, bool)> {
    let keys = SessionLockKey::of_session(SessionId(session));
    let keys = tables::SESSION_LOCK.scan_keys(rows, &keys, MAX_LOCKS_OF_SESSION + 1)?;
    let mut found = Vec::new();
    for key in &keys {
        let (bucket, file) = (key.file.bucket, key.file.object);
        if file == BucketLocksKey::OBJECT {
            found.push(LockReport {
                session,
                path: Place::Object(bucket.0).path(rows),
                lock: None,
            });
        } else if bucket_locks(rows, bucket)?.delegate == 0 {
            let path = Place::Object(file.0).path(rows);
            let row = file_locks(rows, bucket, file)?;
            let own = row.locks.into_iter().filter(|lock| lock.session == session);
            let locks = match row.delegate {
                0 => own.map(Some).collect(),
                _ => vec![None],
            };
            found.extend(locks.into_iter().map(|lock| LockReport {
                session,
                path: path.clone(),
                lock,
            }));
        }
        if found.len() > MAX_LOCKS_OF_SESSION {
            break;
        }
    }
    let has_more = keys.len().max(found.len()) > MAX_LOCKS_OF_SESSION;
    found.truncate(MAX_LOCKS_OF_SESSION);
    Ok((found, has_more))
}

impl Operation for ListClientsRequest {
    type Reply = ListClientsResponse;
    const VERB: Verb = Verb::leader(Access::Admin, RowBound::Limited);

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl LeaderOperation for ListClientsRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let leader = ctx.leader.clone();
        let read = ctx.leader.read(move |store| {
            let rows = &store.view();
            let mounts = mount_reports(&leader, rows)?;
            let (mut locks, mut omits_locks) = (Vec::new(), false);
            for mount in mounts.iter().filter(|mount| mount.locks > 0) {
                if locks.len() >= MAX_LOCKS {
                    omits_locks = true;
                    break;
                }
                let (own, has_more) = locks_of(mount.session, rows)?;
                locks.extend(own);
                omits_locks |= has_more;
            }
            Ok(ListClientsResponse {
                mounts,
                waits: leader.waits.report(leader.now(), rows),
                locks,
                omits_locks,
            })
        });
        read.await
    }
}

impl Operation for EvictClientRequest {
    type Reply = EvictClientResponse;
    const VERB: Verb = Verb {
        unblocks_others: true,
        ..Verb::leader(Access::Admin, RowBound::Limited)
    };

    /// A target session would have to belong to the caller.
    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl LeaderOperation for EvictClientRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let (leader, session) = (ctx.leader, self.session);
        // The usual refusal would tell the caller that its own session has expired.
        if leader.open_files.silence(session, leader.now()).is_none() {
            return Err(refuse::invalid(format!(
                "no client has the session {session}: `ozone client list` shows the sessions"
            )));
        }
        let eviction = evict(leader, ctx.proposer, session, Cause::Operator).await?;
        Ok(EvictClientResponse {
            eviction: Some(eviction),
        })
    }
}

impl Operation for ReportDeathRequest {
    type Reply = ReportDeathResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::All,
        unblocks_others: true,
        ..Verb::leader(Access::Authenticated, RowBound::Limited)
    };

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl LeaderOperation for ReportDeathRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        // The OM's own sessions have an empty client id.
        let client = ClientId::try_from(&self.client_id[..]).map_err(|_| {
            let length = self.client_id.len();
            refuse::invalid(format!("the client id has {length} bytes: expected 16"))
        })?;
        for session in ctx.leader.open_files.sessions_of(&client) {
            tracing::info!(session, "a client has died: closing its session");
            let is_mount = ctx.leader.open_files.has_leases(session);
            if is_mount {
                // The kernel of a dead mount answers from its cache until the lease ends.
                ctx.leader.grants.end_lease(session).await;
            }
            let close = Body::CloseSession(CloseSessionRequest {
                session,
                ..Default::default()
            });
            ctx.proposer.propose_checked(close).await?;
            if is_mount {
                abandon::after_session(ctx.leader, ctx.proposer, session).await;
            }
            ctx.leader.session_closed(session);
        }
        Ok(ReportDeathResponse {})
    }
}
