//! The conditions for the bounds of a journal.

use ozone_proto::namespace::BucketRow;
use ozone_proto::om::Status;
use ozone_proto::settings::Journal;

use super::Rules;
use crate::error::{OmError, Result, refuse};
use crate::ops::operation::Prepare;
use crate::state::apply::Apply;
use crate::state::{journal, webhooks};

impl Rules for Journal {
    /// No quota counts a journal, and every user may create buckets.
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let limit = Self::in_effect(None, false).max_bytes;
        if self.max_bytes > limit && !self.is_off && !ctx.is_admin().await? {
            let message = format!(
                "only an administrator may set a journal of over {} MiB: choose a smaller size",
                limit >> 20
            );
            return Err(OmError::refused(Status::PermissionDenied, message));
        }
        Ok(())
    }

    fn admit(new: Option<&Self>, bucket: &mut BucketRow, apply: &mut Apply<'_>) -> Result<()> {
        let is_off = Self::in_effect(new.copied(), bucket.id().is_gdpr()).is_off;
        if is_off && !webhooks::notifications(apply, bucket)?.rules.is_empty() {
            return Err(refuse::invalid(
                "the notifications of the bucket need its journal: first put an empty notification configuration",
            ));
        }
        journal::configure(apply, bucket, new)
    }
}
