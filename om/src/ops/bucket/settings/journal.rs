//! The conditions for the bounds of a journal.

use ozone_proto::namespace::BucketRow;
use ozone_proto::settings::Journal;

use super::Rules;
use crate::error::{Result, refuse};
use crate::state::apply::Apply;
use crate::state::{journal, webhooks};

impl Rules for Journal {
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
