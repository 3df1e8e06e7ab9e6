//! SignOut: records the end of a console session in the row of its key, where each Recon finds it.

use ozone_model::sign_outs;
use ozone_proto::om::{SignOutRequest, SignOutResponse};
use ozone_security::identity::Role;
use ozone_tables::AccessId;

use super::s3_secret::{check_id, find};
use crate::access::rights::Access;
use crate::error::Result;
use crate::ops::operation::{Operation, RowBound, Space, Visitor, WriteOperation};
use crate::state::apply::Apply;
use crate::state::target::Target;
use crate::store::layout_version::{Feature, LayoutVersion};
use crate::tables;

impl Operation for SignOutRequest {
    type Reply = SignOutResponse;

    fn access(&self) -> Access<'_> {
        Access::Admin
    }

    fn admits(&self, role: Role) -> bool {
        role == Role::Recon
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(Target::Secret(&self.access_id));
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Few
    }
}

impl WriteOperation for SignOutRequest {
    /// A full disk must keep no session alive, and the list is bounded.
    fn space(&self) -> Space {
        Space::Frees
    }

    fn since_layout(&self) -> LayoutVersion {
        Feature::SignOuts.layout()
    }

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
