//! The buckets in which a session may have delegations. Its row lists them for the next leader.
//!
//! A bucket enters the row before the first delegation in it, and leaves the table before it leaves the row. The row
//! therefore never lacks a bucket that the table has.

use std::collections::BTreeMap;
use std::time::Duration;

use ozone_proto::namespace::{SessionRow, UnsentFile, UpdateSessionRequest};

use super::delegations::{IDLE_TIME, MAX_DELEGATIONS};
use super::{Claim, Table};
use crate::leader::grants::footprint::Scope;

/// A session gets no delegations in further buckets.
const MAX_BUCKETS: usize = 1024;

#[derive(Default)]
pub(super) struct Buckets {
    /// With the last time at which the session had or wanted a delegation there.
    used: BTreeMap<u64, Duration>,
    /// Whether the row has a list. Without one, it stands for all buckets.
    is_listed: bool,
    /// Whether the session may still have delegations of an earlier leader.
    is_inherited: bool,
}

impl Table {
    pub(crate) fn open_session(&mut self, session: u64) {
        self.sessions.entry(session).or_default().buckets.is_listed = true;
    }

    /// Takes over a session from an earlier leader.
    pub(crate) fn inherit_session(&mut self, row: &SessionRow, now: Duration) {
        let listed = row.delegated_buckets.as_ref().map(|it| &it.ids[..]);
        let inherited = listed.unwrap_or(&[0]);
        self.inherited
            .extend(inherited.iter().map(|bucket| (*bucket, row.id)));
        self.sessions.entry(row.id).or_default().buckets = Buckets {
            used: listed.into_iter().flatten().map(|id| (*id, now)).collect(),
            is_listed: listed.is_some(),
            is_inherited: !inherited.is_empty(),
        };
    }

    pub(crate) fn is_inherited(&self, session: u64) -> bool {
        self.sessions
            .get(&session)
            .is_some_and(|it| it.buckets.is_inherited)
    }

    /// Returns the other sessions that may have delegations of an earlier leader in the bucket.
    pub(crate) fn inherited_in(&self, bucket: u64, session: u64) -> impl Iterator<Item = u64> {
        [0, bucket]
            .into_iter()
            .flat_map(|bucket| self.inherited.range((bucket, 0)..=(bucket, u64::MAX)))
            .map(|(_, holder)| *holder)
            .filter(move |holder| *holder != session)
    }

    /// Replaces the inherited delegations of the session by those of the `unsent` files, in its call `call`.
    /// Returns false if they are too many.
    pub(crate) fn reclaim(
        &mut self,
        session: u64,
        unsent: &[UnsentFile],
        call: u64,
        now: Duration,
    ) -> bool {
        if unsent.len() > MAX_DELEGATIONS {
            return false;
        }
        if !self.is_inherited(session) {
            return true;
        }
        for file in unsent.iter().filter(|file| file.object_id != 0) {
            let buckets = &mut self.sessions.entry(session).or_default().buckets;
            if !buckets.is_listed {
                buckets.used.insert(file.bucket_id, now);
            }
            let claim = Claim {
                file: Scope::new(file.bucket_id, file.object_id),
                session,
                ticket: 0,
                call,
            };
            self.take_over_file(claim, now);
        }
        self.sessions
            .entry(session)
            .or_default()
            .buckets
            .is_inherited = false;
        self.inherited.retain(|(_, holder)| *holder != session);
        true
    }

    /// Whether the session's row may list a bucket.
    pub(crate) fn lists_buckets(&self, session: u64) -> bool {
        let buckets = self.sessions.get(&session).map(|it| &it.buckets);
        buckets.is_some_and(|it| !it.is_listed || !it.used.is_empty())
    }

    pub(super) fn is_recorded(&self, bucket: u64, session: u64) -> bool {
        let holdings = self.sessions.get(&session);
        holdings.is_some_and(|it| it.buckets.used.contains_key(&bucket))
    }

    /// Records that the session wants a delegation in the bucket. Returns whether the bucket must be added first.
    pub(crate) fn lacks_bucket(&mut self, session: u64, bucket: u64, now: Duration) -> bool {
        self.sessions.get_mut(&session).is_some_and(|holdings| {
            let used = &mut holdings.buckets.used;
            used.get_mut(&bucket).map(|time| *time = now).is_none() && used.len() < MAX_BUCKETS
        })
    }

    /// Returns the command that must precede [`Self::add_bucket`], if any.
    pub(crate) fn addition(&self, session: u64, bucket: u64) -> Option<UpdateSessionRequest> {
        let buckets = &self.sessions.get(&session)?.buckets;
        // With all others, in case the command that began the list has failed.
        buckets.is_listed.then(|| UpdateSessionRequest {
            session,
            added: buckets.used.keys().copied().chain([bucket]).collect(),
            ..Default::default()
        })
    }

    pub(crate) fn add_bucket(&mut self, session: u64, bucket: u64, now: Duration) {
        if let Some(holdings) = self.sessions.get_mut(&session) {
            holdings.buckets.used.insert(bucket, now);
        }
    }

    /// Removes the buckets that have had no delegation for a while. Returns the commands that remove them from the rows,
    /// and those that begin the lists.
    pub(crate) fn remove_idle_buckets(&mut self, now: Duration) -> Vec<UpdateSessionRequest> {
        let mut commands = Vec::new();
        for (session, holdings) in &mut self.sessions {
            let Buckets {
                used,
                is_listed,
                is_inherited,
            } = &mut holdings.buckets;
            if *is_inherited {
                continue;
            }
            let mut removed = Vec::new();
            used.retain(|bucket, time| {
                let scopes = Scope::all(*bucket)..=Scope::new(*bucket, u64::MAX);
                if holdings.delegated.range(scopes).next().is_some() {
                    *time = now;
                }
                let is_idle = *time + IDLE_TIME <= now;
                removed.extend(is_idle.then_some(*bucket));
                !is_idle
            });
            if !std::mem::replace(is_listed, true) || !removed.is_empty() {
                commands.push(UpdateSessionRequest {
                    session: *session,
                    added: used.keys().copied().collect(),
                    removed,
                    dormant_ms: None,
                });
            }
        }
        commands
    }

    /// Returns the buckets in which the session has delegations, or may have inherited ones.
    pub(crate) fn buckets_of(&self, session: u64) -> Vec<u64> {
        let mut buckets: Vec<_> = match self.sessions.get(&session).map(|it| &it.buckets) {
            Some(buckets) if buckets.is_inherited => buckets.used.keys().copied().collect(),
            _ => self.delegated_to(session).map(|it| it.bucket).collect(),
        };
        buckets.dedup();
        buckets
    }
}
