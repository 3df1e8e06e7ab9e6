//! StorePublished: keeps the keys of an issuer in its row, where they outlast its outage and a change of leader.

use std::time::Duration;

use ozone_om_schema::IssuerKey;
use ozone_proto::om::om_request::Body;
use ozone_proto::sign_in::{StorePublishedRequest, StorePublishedResponse};
use ozone_security::digest;
use ozone_security::oidc::calls;
use prost::Message;

use super::issuers::find;
use crate::access::rights::Access;
use crate::error::Result;
use crate::leader::Leader;
use crate::ops::operation::{Operation, Proposer, RowBound, Space, Targets, Verb, WriteOperation};
use crate::state::apply::Apply;
use crate::store::layout_version::Feature;
use crate::tables;

/// Pacing: anyone can invent the id of a key, and must not flood the issuer through the OM.
const PAUSE: Duration = Duration::from_secs(2);
/// Deadline of the wait for a discovery that another request has begun.
const PATIENCE: Duration = Duration::from_secs(2);

/// Asks the issuer for its keys, unless that has just happened. Returns the reason if the last attempt has failed.
pub(crate) async fn refresh(
    name: &str,
    leader: &Leader,
    proposer: &dyn Proposer,
) -> Result<Option<String>> {
    let Some(mut last) = leader.discoveries.lock(name, PATIENCE).await else {
        return Ok(Some("an earlier call still runs".to_owned()));
    };
    if last.ended.is_some_and(|ended| leader.now() < ended + PAUSE) {
        return Ok(last.failure.clone());
    }
    let own = name.to_owned();
    let row = leader.read(move |store| find(store, &own)).await?;
    let Some(issuer) = row.issuer.as_ref().filter(|it| !it.has_fixed_keys) else {
        return Ok(None);
    };
    let found = calls::discover(issuer).await;
    last.ended = Some(leader.now());
    last.failure = found.as_ref().err().map(ToString::to_string);
    if let Some(failure) = &last.failure {
        tracing::warn!(
            issuer = name,
            failure,
            "cannot fetch the keys of an issuer: the stored ones stay valid"
        );
    } else {
        leader.discoveries.record_answer(name);
    }
    if let Ok(published) = found
        && row.published.as_ref() != Some(&published)
    {
        let request = StorePublishedRequest {
            name: name.to_owned(),
            digest: digest(&row.encode_to_vec()).into(),
            published: Some(published),
        };
        proposer
            .propose_checked(Body::StorePublished(request))
            .await?;
    }
    Ok(last.failure.clone())
}

impl Operation for StorePublishedRequest {
    type Reply = StorePublishedResponse;
    const VERB: Verb = Verb {
        since_layout: Feature::Issuers.layout(),
        // A full disk must not keep a withdrawn key valid, and the row is bounded.
        ..Verb::write(Access::Internal, RowBound::Few, Space::Frees)
    };

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl WriteOperation for StorePublishedRequest {
    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let mut row = find(apply, &self.name)?;
        if self.digest == digest(&row.encode_to_vec()) {
            row.published.clone_from(&self.published);
            apply.put(tables::ISSUER, &IssuerKey::new(&self.name), &row);
        }
        Ok(StorePublishedResponse {})
    }
}
