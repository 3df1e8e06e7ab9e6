//! SignOut: records the end of a console session in the row of its key, where each Recon finds it.

use ozone_model::sign_outs;
use ozone_om_schema::AccessId;
use ozone_proto::om::{SignOutRequest, SignOutResponse};

use super::s3_secret::{check_id, find};
use crate::access::rights::Access;
use crate::error::Result;
use crate::ops::operation::{Operation, RowBound, Services, Space, Targets, Verb, WriteOperation};
use crate::state::apply::Apply;
use crate::state::target::Target;
use crate::store::layout_version::Feature;
use crate::tables;

impl Operation for SignOutRequest {
    type Reply = SignOutResponse;
    const VERB: Verb = Verb {
        services: Services::Recon,
        since_layout: Feature::SignOuts.layout(),
        // A full disk must keep no session alive, and the list is bounded.
        ..Verb::write(Access::Admin, RowBound::Few, Space::Frees)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Secret(&self.access_id));
    }
}

impl WriteOperation for SignOutRequest {
    fn validate(&self) -> Result<()> {
        check_id(&self.access_id)
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        if let Some(mut row) = find(apply, &self.access_id)? {
            sign_outs::add(&mut row.signed_out, self.console_session);
            apply.put(tables::S3_SECRET, &AccessId::new(&self.access_id), &row);
        }
        Ok(SignOutResponse {})
    }
}
