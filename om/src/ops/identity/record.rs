//! RecordIdentity: stores the leader's findings about an account, the administrators, or the use of a key.

use ozone_proto::identity::record_identity_request::Fact;
use ozone_proto::identity::{RecordIdentityRequest, RecordIdentityResponse};
use ozone_tables::{AccessId, AccountKey};

use crate::access::identities;
use crate::access::rights::Access;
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
                    // A leader whose host cannot name this uid then refuses it, instead of taking it for a stranger.
                    if let Some(account) = row.account.filter(|it| !it.is_lost && it.uid != 0) {
                        apply.put(tables::ACCOUNT, &AccountKey::new(account.uid), &());
                    }
                }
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
            None => {}
        }
        Ok(RecordIdentityResponse {})
    }
}
