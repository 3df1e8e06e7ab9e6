//! CloneBucket and GetClone. A clone is a restore into a new bucket, which stays hidden until its job is done.

pub(super) mod files;
pub(crate) mod outcome;
mod target;

use ozone_proto::ids::BucketId;
use ozone_proto::namespace::SnapshotRow;
use ozone_proto::om::Status;
use ozone_proto::restore::{
    CloneBucketRequest, GetCloneRequest, RestoreJob, RestoreResponse, RestoreState,
};

use super::job;
use crate::access::READ_TAGS;
use crate::access::rights::{Access, Right};
use crate::error::{OmError, Result, refuse, unless_refused};
use crate::leader::Leader;
use crate::ops::copy::page;
use crate::ops::operation::{
    LeaseEffects, Operation, ReadOperation, Rights, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::target::Target;
use crate::state::{namespace, snapshots};
use crate::store::rows::Rows;

/// Each running clone holds its snapshot. A snapshot with this many holds gets no further clone.
const MAX_HOLDS: usize = 64;

fn owner_of<'a>(volume: &'a str, bucket: &'a str) -> Access<'a> {
    Access::BucketOwner {
        volume,
        bucket,
        action: "clone buckets",
    }
}

impl Operation for CloneBucketRequest {
    type Reply = RestoreResponse;
    const VERB: Verb = Verb {
        effects: LeaseEffects::GLOBAL,
        ..Verb::write(Access::ByMessage, RowBound::Few, Space::Takes)
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: owner_of(&self.volume, &self.bucket),
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add_with(
            Right::Own,
            Target::BucketMetadata(&self.volume, &self.bucket),
        );
        targets.add_with(
            Right::Create,
            Target::BucketMetadata(&self.target_volume, &self.target_bucket),
        );
    }
}

impl WriteOperation for CloneBucketRequest {
    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let source = namespace::bucket(apply, &self.volume, &self.bucket)?;
        if let Some(principal) = &apply.command.principal {
            principal.check_all_keys(apply, &source, &["listbucket", "getobject", READ_TAGS])?;
        }
        page::check_shareable(source.id())?;
        let snapshot = snapshots::find(apply, &self.volume, &self.bucket, &self.snapshot)?;
        let job = match outcome::unfinished(apply, &self.target_volume, &self.target_bucket)? {
            Some(running) => attach(&snapshot, running)?,
            None if snapshot.holds.len() >= MAX_HOLDS => {
                return Err(refuse::invalid(format!(
                    "snapshot {} has {MAX_HOLDS} holds and running clones: wait for a clone to end",
                    snapshot.name
                )));
            }
            None => {
                snapshots::holds::check_holdable(&snapshot, apply.command.now())?;
                let target = target::create(self, apply, &source)?;
                job::begin(apply, &snapshot, &target, RestoreJob::default())?
            }
        };
        Ok(RestoreResponse { job: Some(job) })
    }

    async fn finish(
        &self,
        _reply: Option<&Self::Reply>,
        _client: &[u8],
        leader: &Leader,
    ) -> Result<()> {
        leader.restore_due.notify_one();
        Ok(())
    }
}

fn attach(snapshot: &SnapshotRow, running: RestoreJob) -> Result<RestoreJob> {
    let source = running.source_root();
    let reason = if running.is_cancelled {
        "a cancelled clone that is being removed: try again soon"
    } else if (source.bucket_id, source.snapshot) != (snapshot.bucket_id, snapshot.index) {
        "an unfinished clone of another snapshot: choose another name, or delete it"
    } else {
        return Ok(running);
    };
    Err(OmError::refused(
        Status::BucketAlreadyExists,
        format!("Bucket {} is {reason}", running.bucket),
    ))
}

impl Operation for GetCloneRequest {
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

impl ReadOperation for GetCloneRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        let source = namespace::bucket(rows, &self.volume, &self.bucket)?.id();
        let ended = |state: RestoreState, error| RestoreJob {
            state: state.into(),
            error,
            ..Default::default()
        };
        let job = match job::find(rows, BucketId(self.target))? {
            Some(job) if job.source_root().bucket() == source => job,
            // Only a complete bucket can have begun another job.
            Some(_) => ended(RestoreState::Done, String::new()),
            None => match unless_refused(snapshots::at(rows, source, self.snapshot))? {
                Some(row) if row.failed_clone == self.target => {
                    ended(RestoreState::Failed, row.clone_error)
                }
                _ => ended(
                    RestoreState::Cancelled,
                    "it was deleted, or has failed: the log of the OM has the reason".to_owned(),
                ),
            },
        };
        Ok(RestoreResponse { job: Some(job) })
    }
}
