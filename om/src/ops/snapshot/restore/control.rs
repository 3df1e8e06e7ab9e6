//! GetRestore and CancelRestore.

use ozone_proto::namespace::BucketRow;
use ozone_proto::restore::{CancelRestoreRequest, GetRestoreRequest, RestoreJob, RestoreResponse};

use super::job;
use crate::access::rights::{Access, Right};
use crate::error::{Result, refuse};
use crate::ops::operation::{
    Operation, ReadOperation, Rights, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::namespace;
use crate::state::principal::Principal;
use crate::state::target::Target;
use crate::store::rows::Rows;

pub(super) fn owner_of<'a>(volume: &'a str, bucket: &'a str) -> Access<'a> {
    Access::BucketOwner {
        volume,
        bucket,
        action: "restore snapshots",
    }
}

/// Returns the bucket, if the caller still owns it: since the check of [`owner_of`], the name may have become a link to another.
pub(super) fn owned_bucket(
    rows: &impl Rows,
    caller: Option<&Principal>,
    volume: &str,
    name: &str,
) -> Result<BucketRow> {
    if let Some(caller) = caller {
        caller.check_need(Right::Own, Target::BucketMetadata(volume, name), None, rows)?;
    }
    namespace::bucket(rows, volume, name)
}

impl Operation for GetRestoreRequest {
    type Reply = RestoreResponse;
    const VERB: Verb = Verb::read(Access::ByMessage, RowBound::Few);

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: owner_of(&self.volume, &self.bucket),
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::BucketMetadata(&self.volume, &self.bucket));
    }
}

impl ReadOperation for GetRestoreRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        let bucket = namespace::bucket(rows, &self.volume, &self.bucket)?;
        let job = job::find(rows, bucket.id())?;
        Ok(RestoreResponse { job })
    }
}

impl Operation for CancelRestoreRequest {
    type Reply = RestoreResponse;
    const VERB: Verb = Verb::write(Access::ByMessage, RowBound::Few, Space::Frees);

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: owner_of(&self.volume, &self.bucket),
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::BucketMetadata(&self.volume, &self.bucket));
    }
}

impl WriteOperation for CancelRestoreRequest {
    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let bucket = owned_bucket(
            apply,
            apply.command.principal.as_ref(),
            &self.volume,
            &self.bucket,
        )?;
        let Some(mut job) = job::find(apply, bucket.id())?.filter(RestoreJob::is_running) else {
            return Err(refuse::invalid(format!(
                "no restore of bucket {} is running: --status shows the last one",
                bucket.name
            )));
        };
        job::cancel(apply, &mut job)?;
        Ok(RestoreResponse { job: Some(job) })
    }
}
