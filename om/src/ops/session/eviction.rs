//! Ends the session of a client that has not closed it (docs/design/caching.md).

use ozone_common::ids::SessionId;
use ozone_kv::Keys;
use ozone_om_schema::{BucketLocksKey, SessionLockKey, SessionScoped};
use ozone_proto::monitor::EvictionReport;
use ozone_proto::namespace::{CloseSessionRequest, ResumableState};
use ozone_proto::om::om_request::Body;

use crate::error::{Result, refuse};
use crate::leader::Leader;
use crate::ops::draft::abandon;
use crate::ops::operation::Proposer;
use crate::ops::session::orphans::Orphans;
use crate::state::reads::paths::Place;
use crate::state::retained_sessions;
use crate::tables;

/// A report names so many delegations, and so many locked files.
const MAX_PATHS: usize = 16;

/// Why a session is evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    Rival,
    Operator,
    Retention,
}

impl Cause {
    fn text(self) -> &'static str {
        match self {
            Self::Rival => "it was silent while another client waited for it",
            Self::Operator => "an operator has evicted it",
            Self::Retention => "it was silent for the retention time of sessions",
        }
    }
}

/// Ends the session through the log, and only then lets its rivals proceed. Must not be cancelled. Refuses an unknown
/// session.
pub(crate) async fn evict(
    leader: &Leader,
    proposer: &dyn Proposer,
    session: u64,
    cause: Cause,
) -> Result<EvictionReport> {
    if leader.open_files.silence(session, leader.now()).is_none() {
        return Err(refuse::session(session));
    }
    let has_leases = leader.open_files.has_leases(session);
    if has_leases {
        leader.grants.end_lease(session).await;
    }
    let report = describe(leader, session, cause).await?;
    tracing::warn!(
        session,
        client = report.description,
        cause = report.cause,
        paths = ?report.paths,
        "evicting a client: it loses its locks, and other clients go on without its unsent changes"
    );
    let may_resume = has_leases && cause != Cause::Retention;
    let mut resumable = None;
    if may_resume {
        let mut orphans = Orphans::new(leader, proposer).open_in(session).await?;
        orphans.truncate(retained_sessions::MAX_ORPHANS);
        resumable = Some(ResumableState { orphans });
    }
    let request = CloseSessionRequest {
        session,
        expired: true,
        resumable,
    };
    let successor = retained_sessions::successor(session).filter(|_| may_resume);
    if let Some(successor) = successor.filter(|_| cause == Cause::Rival) {
        // Before the command, because the mount may resume as soon as that is applied.
        leader.evictions.admit_late(successor);
    }
    proposer
        .propose_checked(Body::CloseSession(request))
        .await?;
    if let Some(successor) = successor {
        leader.open_files.copy_to_successor(session, successor);
    }
    if has_leases {
        abandon::after_session(leader, proposer, session).await;
    }
    leader.session_closed(session);
    leader.evictions.add(report.clone());
    Ok(report)
}

async fn describe(leader: &Leader, session: u64, cause: Cause) -> Result<EvictionReport> {
    let (mut objects, time_ms) = (
        leader.grants.delegated_to(session, MAX_PATHS),
        leader.clock.wall_ms(),
    );
    let report = leader.read(move |store| {
        let (rows, id) = (store.view(), SessionId(session));
        let held: Keys<SessionLockKey> = SessionLockKey::of_session(id);
        for SessionLockKey { file, .. } in
            tables::SESSION_LOCK.scan_keys(&rows, &held, MAX_PATHS)?
        {
            let object = if file.object == BucketLocksKey::OBJECT {
                file.bucket.0
            } else {
                file.object.0
            };
            objects.extend((!objects.contains(&object)).then_some(object));
        }
        Ok(EvictionReport {
            session,
            description: tables::SESSION
                .get(&rows, &id)?
                .unwrap_or_default()
                .description,
            cause: cause.text().to_owned(),
            paths: objects
                .into_iter()
                .map(|id| Place::Object(id).path(&rows))
                .collect(),
            time_ms,
        })
    });
    report.await
}
