//! SetObjectLock: changes the retention or the legal hold of a file or a version.

use ozone_proto::namespace::{BucketRow, InodeLock};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{KeyArgs, SetObjectLockRequest, SetObjectLockResponse};

use crate::access::rights::{Access, NeedVisitor, Right};
use crate::error::Result;
use crate::ops::operation::{
    ContentAccess, Facts, LeaseEffects, Operation, Rights, RowBound, Space, Targets, Verb,
    WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::content::write_lease;
use crate::state::namespace::{self, key_path};
use crate::state::target::Target;
use crate::state::{limits, object_lock};

const SET_RETENTION: Right = Right::Action("putobjectretention");
const SET_LEGAL_HOLD: Right = Right::Action("putobjectlegalhold");
const BYPASS: Right = Right::Action("bypassgovernanceretention");

impl Operation for SetObjectLockRequest {
    type Reply = SetObjectLockResponse;
    const VERB: Verb = Verb {
        content: Some(ContentAccess::All),
        effects: LeaseEffects::METADATA,
        // A deletion may need the removal of a hold first.
        ..Verb::write(Access::Right(SET_RETENTION), RowBound::Few, Space::Frees)
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            facts: Facts::Lock(&self.key_args),
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.name(Target::Session(self.key_args.session()));
        targets.name(Target::key(&self.key_args));
        needs(&self.key_args, &mut |right, target| {
            targets.need(right, target)
        });
    }
}

impl WriteOperation for SetObjectLockRequest {
    fn validate(&self) -> Result<()> {
        limits::check_key(&self.key_args)
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let args = &self.key_args;
        let bucket = namespace::bucket(apply, &args.volume_name, &args.bucket_name)?;
        let (_, _, mut found) =
            key_path::resolve(apply, &namespace::bucket_root(&bucket), &args.key_name)?
                .ok_or_else(|| key_path::not_found(&args.key_name))?;
        let (old, change) = (found.row.object_lock(), args.lock.unwrap_or_default());
        found.row.lock = Some(object_lock::changed(
            old,
            change,
            &bucket,
            apply.command.now(),
        )?);
        object_lock::check_lockable(&found.slot, &found.row)?;
        write_lease::check_absent(&found.row)?;
        found.row.ctime_ns = apply.time_ns;
        apply.store(&found.slot, &found.row)?;
        Ok(SetObjectLockResponse {})
    }
}

fn needs(args: &KeyArgs, visit: NeedVisitor<'_>) {
    let change = args.lock.unwrap_or_default();
    if change.legal_hold.is_some() {
        visit(SET_LEGAL_HOLD, Target::key(args));
    }
    if change.retention.is_some() || change.legal_hold.is_none() {
        visit(SET_RETENTION, Target::key(args));
    }
}

/// Returns the lock that a request asks for its new key, if the caller has the rights.
pub(crate) fn of_new_key(
    args: &KeyArgs,
    bucket: &BucketRow,
    apply: &Apply<'_>,
) -> Result<Option<Box<InodeLock>>> {
    let Some(change) = args.lock else {
        return Ok(None);
    };
    if let Some(principal) = &apply.command.principal {
        principal.check(|visit| needs(args, visit), None, apply)?;
    }
    object_lock::changed(InodeLock::default(), change, bucket, apply.command.now()).map(Some)
}

/// Whether the caller may override the governance retention of all targets.
pub(super) fn may_bypass(request: &Body, apply: &Apply<'_>) -> Result<bool> {
    let Some(principal) = &apply.command.principal else {
        return Ok(true);
    };
    match principal.check(
        |visit| super::targets(request, &mut |target| visit(BYPASS, target)),
        None,
        apply,
    ) {
        Err(fault) if !fault.is_refusal() => Err(fault),
        checked => Ok(checked.is_ok()),
    }
}
