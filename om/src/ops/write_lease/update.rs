//! UpdateWriteLease: applies the leader's measurement of a tail, and the steps of a recovery. Idempotent.

use ozone_kv::KeyCodec;
use ozone_om_schema::{FileId, OpenKey};
use ozone_proto::ids::{BucketId, ObjectId};
use ozone_proto::namespace::{LeaseStep, UpdateWriteLeaseRequest, UpdateWriteLeaseResponse};

use crate::access::rights::Access;
use crate::error::{OmError, Result};
use crate::ops::operation::{Operation, RowBound, Space, Targets, Verb, WriteOperation};
use crate::state::apply::Apply;
use crate::state::content::write_lease::WriteLease;
use crate::state::open_keys::OpenedKey;
use crate::state::target::Target;

impl Operation for UpdateWriteLeaseRequest {
    type Reply = UpdateWriteLeaseResponse;
    const VERB: Verb = Verb::write(Access::Internal, RowBound::Limited, Space::Frees);

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::ObjectId(self.object_id));
    }
}

impl WriteOperation for UpdateWriteLeaseRequest {
    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let file = FileId::new(BucketId(self.bucket_id), ObjectId(self.object_id));
        let Some(mut lease) = WriteLease::find(apply, file)? else {
            return Ok(UpdateWriteLeaseResponse {});
        };
        // If the writer has moved on to another block, its command has included the whole of this one.
        if let (Some(tail), Some(known)) = (&self.tail, &lease.row.tail)
            && lease.has_tail(Some(tail))
            && tail.length >= known.length
            && tail != known
        {
            // The writer has these bytes acknowledged already.
            apply.usage.is_exempt = true;
            lease.extend(apply, vec![tail.clone()])?;
            lease.row.tail = Some(tail.clone());
        }
        if self.step() == LeaseStep::End {
            lease.end(apply)?;
            let key = OpenKey::decode(&lease.row.open_key)
                .map_err(|error| OmError::Storage(error.to_string()))?;
            if let Some(opened) = OpenedKey::get(apply, key)? {
                opened.remove(apply, &[])?;
            }
        } else {
            lease.row.fenced |= self.step() == LeaseStep::Fence;
            lease.store(apply);
        }
        Ok(UpdateWriteLeaseResponse {})
    }
}
