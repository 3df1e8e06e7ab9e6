//! Ends the groups of claims once the last key of their tokens has expired. A command does that, so that all OMs and
//! mounts agree.

use ozone_kv::Keys;
use ozone_proto::identity::record_identity_request::Fact;

use super::sync::record;
use crate::access::{identities, issuers};
use crate::error::Result;
use crate::leader::Leader;
use crate::ops::operation::Proposer;
use crate::tables;

/// The result of the last scan of the users, which saves the next one.
#[derive(Default, Clone, Copy)]
pub(crate) struct Lapses {
    /// The index of the last change of identities before that scan.
    changed: u64,
    next_ms: i64,
}

impl Lapses {
    /// Ends the groups that are due.
    pub(crate) async fn advance(&mut self, leader: &Leader, proposer: &dyn Proposer) -> Result<()> {
        let (last, now_ms) = (*self, leader.clock.wall_ms().cast_signed());
        let scan = leader.read(move |store| {
            let (changed, mut due) = (identities::summary(store)?.changed, Vec::new());
            if (changed == last.changed && now_ms < last.next_ms) || issuers::all(store)?.is_empty()
            {
                return Ok((last, due));
            }
            let mut next_ms = i64::MAX;
            tables::USER.for_each(store, Keys::all(), |key, row| {
                let active = row.links.iter().flat_map(|it| &it.rules);
                if let Some(expires_ms) = active.map(|it| it.expires_ms).min() {
                    next_ms = next_ms.min(expires_ms);
                    due.extend((expires_ms <= now_ms).then(|| key.name()));
                }
                Ok(())
            })?;
            Ok((Self { changed, next_ms }, due))
        });
        let (found, due) = scan.await?;
        *self = found;
        for user in due {
            let outcome = record(Fact::LapsedUser(user), proposer).await;
            leader.identities.guards_outdated.notify_one();
            outcome?;
        }
        Ok(())
    }
}
