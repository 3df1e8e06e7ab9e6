//! Changes of the object lock of a bucket.

use ozone_proto::namespace::BucketRow;
use ozone_proto::om::Status;
use ozone_proto::settings::ObjectLock;

use super::Rules;
use crate::error::{OmError, Result};
use crate::state::apply::Apply;
use crate::state::{clock, object_lock};

impl Rules for ObjectLock {
    fn admit(new: Option<&Self>, bucket: &mut BucketRow, apply: &mut Apply<'_>) -> Result<()> {
        let conflict = |message| Err(OmError::refused(Status::InvalidBucketState, message));
        let Some(new) = new else {
            return conflict(
                "object lock cannot be disabled: remove the default retention instead",
            );
        };
        if bucket.id().is_object_store() && !bucket.versioning.is_some_and(|it| it.enabled) {
            return conflict("object lock needs versioning: enable that on the bucket first");
        }
        new.default_retention
            .map(object_lock::check_default)
            .transpose()?;
        clock::advance(apply, None)
    }
}
