//! The conditions for the bounds of a journal.

use ozone_proto::namespace::BucketRow;
use ozone_proto::settings::Journal;

use super::Rules;
use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::journal;

impl Rules for Journal {
    fn admit(new: Option<&Self>, bucket: &mut BucketRow, apply: &mut Apply<'_>) -> Result<()> {
        journal::configure(apply, bucket, new)
    }
}
