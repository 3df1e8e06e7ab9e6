//! The buckets that can keep deleted files.

use ozone_proto::namespace::BucketRow;
use ozone_proto::om::Status;
use ozone_proto::settings::Undelete;

use super::Rules;
use crate::error::{OmError, Result, refuse};
use crate::state::apply::Apply;
use crate::state::namespace::kept_files::{RETENTION_MS, losses};

impl Rules for Undelete {
    fn admit(new: Option<&Self>, bucket: &mut BucketRow, apply: &mut Apply<'_>) -> Result<()> {
        match new {
            Some(_) if bucket.id().is_gdpr() => Err(OmError::refused(
                Status::NotSupportedOperation,
                format!(
                    "Bucket {} cannot keep deleted files: a GDPR bucket must erase them",
                    bucket.name
                ),
            )),
            Some(it) if !RETENTION_MS.contains(&it.retention_ms) => Err(refuse::invalid(
                "a bucket keeps deleted files for 1s to 366d: choose a time in that range",
            )),
            Some(_) => Ok(()),
            None => losses::forget(apply, bucket.id()),
        }
    }
}
