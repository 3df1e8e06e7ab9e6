//! AdvanceRestore: applies all steps of one plan, or none.

use ozone_om_schema::{Counter, RestoredLinkKey};
use ozone_proto::ids::{BucketId, ObjectId};
use ozone_proto::namespace::QuotaMode;
use ozone_proto::om::Status;
use ozone_proto::restore::restore_step::Action;
use ozone_proto::restore::{
    AdvanceRestoreRequest, AdvanceRestoreResponse, RestorePhase, RestoreStep,
};

use super::{clone, job, steps};
use crate::access::rights::{Access, Right};
use crate::error::{OmError, Result, refuse};
use crate::ops::operation::{
    LeaseEffects, Operation, Plan, Prepare, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::ops::quota::set_property::limit_bucket;
use crate::state::apply::Apply;
use crate::state::target::Target;
use crate::tables;

/// The rows of [`tables::RESTORED_LINK`] that one command removes.
const PAGE: usize = 2000;

impl Operation for AdvanceRestoreRequest {
    type Reply = AdvanceRestoreResponse;
    // It takes the path of a client's request, which recalls delegations. `prepare` refuses clients.
    const VERB: Verb = Verb::write(
        Access::Right(Right::Own),
        RowBound::Limited,
        Space::ByMessage,
    );

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Bucket(&self.volume, &self.bucket));
    }

    fn plan(&self) -> Plan {
        let adds =
            |step: &RestoreStep| matches!(step.action, Some(Action::Copy(_) | Action::Link(_)));
        let sets_acl = |step: &RestoreStep| matches!(step.action, Some(Action::Attributes(_)));
        let finishes = (self.cursor.as_ref()).is_some_and(|it| it.phase() == RestorePhase::Finish);
        Plan {
            space: Space::takes_if(self.steps.iter().any(adds)),
            effects: LeaseEffects {
                // A clone ends with a change of its volume.
                beyond_buckets: self.is_clone && finishes,
                snapshot_names: finishes,
                acl: self.steps.iter().any(sets_acl),
                ..LeaseEffects::METADATA
            },
            ..Self::VERB.plan()
        }
    }
}

impl WriteOperation for AdvanceRestoreRequest {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        if !ctx.is_internal() {
            let message = "only the OM itself carries out a restore";
            return Err(OmError::refused(Status::PermissionDenied, message));
        }
        if self.steps.iter().any(RestoreStep::sets_quota) {
            let names = (&*self.volume, &*self.bucket);
            limit_bucket(ctx, names, true, QuotaMode::Directories).await?;
        }
        for replaced in self.steps.iter_mut().flat_map(|step| &mut step.replaced) {
            replaced.holders = ctx.begin_unlink(Some(replaced.object_id));
        }
        Ok(())
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let bucket = BucketId(self.bucket_id);
        let mut job = job::find(apply, bucket)?
            .filter(|job| job.is_running() && (job.id, job.sequence) == (self.id, self.sequence))
            .ok_or_else(|| refuse::invalid("the restore has advanced since this plan"))?;
        apply.acting_user = Some(job.user.clone());
        steps::apply_all(apply, &job, &self.steps)?;
        for copy in &self.copies {
            let key = RestoredLinkKey::new(bucket, ObjectId(copy.source));
            apply.put(tables::RESTORED_LINK, &key, &Counter(copy.target));
        }
        job::set_cursor(apply, &mut job, self.cursor.clone().unwrap_or_default())?;
        job.counts = self.counts;
        job.error.clone_from(&self.error);
        job.first_id = apply.next_ids(job::RESERVED_IDS)?;
        if job.phase() == RestorePhase::Finish && forget_links(apply, bucket)? {
            match job.is_in_place() {
                true => job::end(apply, &mut job)?,
                false => clone::outcome::conclude(apply, &mut job)?,
            }
        } else {
            job::store(apply, &job);
        }
        Ok(AdvanceRestoreResponse {})
    }
}

/// Returns whether none is left.
fn forget_links(apply: &mut Apply<'_>, bucket: BucketId) -> Result<bool> {
    let keys = tables::RESTORED_LINK.scan_keys(apply, &RestoredLinkKey::in_bucket(bucket), PAGE)?;
    for key in &keys {
        apply.delete(tables::RESTORED_LINK, key);
    }
    Ok(keys.len() < PAGE)
}
