//! RecordIdentity: stores the leader's findings about an account, the administrators, the use of a key, or the end
//! of claimed groups.

use ozone_om_schema::{AccessId, AccountKey};
use ozone_proto::identity::record_identity_request::Fact;
use ozone_proto::identity::{RecordIdentityRequest, RecordIdentityResponse};

use crate::access::rights::Access;
use crate::access::{identities, issuers};
use crate::error::Result;
use crate::ops::operation::{Operation, RowBound, Space, Targets, Verb, WriteOperation};
use crate::state::apply::Apply;
use crate::state::namespace::ROW_VERSION;
use crate::store::layout_version::Feature;
use crate::tables;

impl Operation for RecordIdentityRequest {
    type Reply = RecordIdentityResponse;
    const VERB: Verb = Verb {
        since_layout: Feature::Identities.layout(),
        // Rights must follow the hosts on a full disk too. The user database bounds the rows.
        ..Verb::write(Access::Internal, RowBound::Few, Space::Frees)
    };

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl WriteOperation for RecordIdentityRequest {
    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        match &self.fact {
            Some(Fact::Account(fact)) => {
                let mut row = identities::user(apply, &fact.user)?.unwrap_or_default();
                if row.account == fact.before && !row.is_role {
                    (row.version, row.account) = (ROW_VERSION, fact.account.clone());
                    identities::put_user(apply, &fact.user, &row)?;
                    // If the hosts lose this account, its uid is refused, and not taken for a stranger.
                    if let Some(account) = row.account.filter(|it| !it.is_lost && it.uid != 0) {
                        apply.put(tables::ACCOUNT, &AccountKey::new(account.uid), &fact.user);
                    }
                }
            }
            Some(Fact::Name(fact)) => {
                apply.put(tables::ACCOUNT, &AccountKey::new(fact.uid), &fact.user);
                identities::mark_changed(apply)?;
            }
            Some(Fact::Administrators(new)) => {
                identities::update_summary(apply, |row| row.administrators = Some(new.clone()))?;
            }
            Some(Fact::UsedKey(id)) => {
                let id = AccessId::new(id);
                if let Some(mut row) = tables::S3_SECRET.get(apply, &id)? {
                    row.last_used_ms = apply.time_ms();
                    apply.put(tables::S3_SECRET, &id, &row);
                }
            }
            Some(Fact::LapsedUser(name)) => {
                if let Some(mut row) = identities::user(apply, name)? {
                    issuers::lapse(&mut row, apply.time_ms());
                    identities::put_user(apply, name, &row)?;
                }
            }
            None => {}
        }
        Ok(RecordIdentityResponse {})
    }
}
