//! RecoverWriteLease: closes a file in place of its writer. Succeeds at once for a closed file.

use std::time::Duration;

use ozone_om_schema::FileId;
use ozone_proto::namespace::{RecoverWriteLeaseRequest, RecoverWriteLeaseResponse};
use ozone_proto::om::Status;

use super::Tails;
use crate::access::rights::{Access, Right};
use crate::error::{OmError, Result};
use crate::ops::operation::{LeaderOperation, Operation, Rights, RowBound, Serve, Targets, Verb};
use crate::state::content::write_lease::WriteLease;
use crate::state::namespace::{self, key_path};
use crate::state::target::Target;
use crate::store::rows::Rows;

impl Operation for RecoverWriteLeaseRequest {
    type Reply = RecoverWriteLeaseResponse;
    const VERB: Verb = Verb::leader(Access::ByMessage, RowBound::Few);

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: if self.accept_loss {
                Access::Admin
            } else {
                Access::Right(Right::Write)
            },
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Key(&self.volume, &self.bucket, &self.key));
    }
}

impl LeaderOperation for RecoverWriteLeaseRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let request = self.clone();
        let found = ctx.read_checked(self.clone(), move |rows| find(&request, rows));
        let Some(lease) = found.await? else {
            return Ok(RecoverWriteLeaseResponse {});
        };
        let age = ctx
            .leader
            .clock
            .wall_ms()
            .saturating_sub(lease.row.renewed_ms.unsigned_abs());
        let left = ctx
            .leader
            .lease_soft_limit
            .saturating_sub(Duration::from_millis(age));
        if !(left.is_zero() || self.force || lease.row.fenced) {
            let message = format!(
                "the lease of {} is within its soft limit: try again in {} s, or force the recovery",
                self.key,
                left.as_secs() + 1
            );
            return Err(OmError::refused(
                Status::KeyUnderLeaseSoftLimitPeriod,
                message,
            ));
        }
        let tails = Tails::new(ctx.leader, ctx.proposer);
        Box::pin(tails.recover(lease.file, self.accept_loss)).await?;
        Ok(RecoverWriteLeaseResponse {})
    }
}

fn find(request: &RecoverWriteLeaseRequest, rows: &impl Rows) -> Result<Option<WriteLease>> {
    let key = &request.key;
    let root = namespace::root_of(rows, &request.volume, &request.bucket)?;
    let (_, _, found) =
        key_path::resolve(rows, &root, key)?.ok_or_else(|| key_path::not_found(key))?;
    if namespace::is_dir(&found.row) {
        return Err(OmError::refused(
            Status::NotAFile,
            format!("{key} is a directory"),
        ));
    }
    WriteLease::find(rows, FileId::of(&root, &found.row))
}
