//! The buckets that can have versioning.

use ozone_proto::namespace::BucketRow;
use ozone_proto::om::Status;
use ozone_proto::settings::Versioning;

use super::Rules;
use crate::error::{OmError, Result, refuse};
use crate::state::apply::Apply;

impl Rules for Versioning {
    fn admit(new: Option<&Self>, bucket: &mut BucketRow, _: &mut Apply<'_>) -> Result<()> {
        let unsupported = |reason: &str| {
            let message = format!("Bucket {} cannot have versions: {reason}", bucket.name);
            Err(OmError::refused(Status::NotSupportedOperation, message))
        };
        if !bucket.id().is_object_store() {
            return unsupported(
                "its files change in place. Use snapshots, or a bucket with the layout OBJECT_STORE",
            );
        }
        if bucket.id().is_gdpr() {
            return unsupported("a GDPR bucket must erase deleted keys");
        }
        match new {
            None => Err(refuse::invalid("versioning cannot be removed: suspend it")),
            Some(Self { enabled: false }) if bucket.object_lock.is_some() => Err(OmError::refused(
                Status::InvalidBucketState,
                format!(
                    "Bucket {} has object lock, so its versioning cannot be suspended",
                    bucket.name
                ),
            )),
            Some(_) => Ok(()),
        }
    }
}
