//! Changes of the object ownership of a bucket.

use ozone_model::native_acl::ACL_IN_USE;
use ozone_proto::namespace::{AclEntry, AclType, BucketRow};
use ozone_proto::settings::Ownership;
use ozone_proto::settings::ownership::Rule;

use super::Rules;
use crate::error::{Result, refuse};
use crate::state::apply::Apply;
use crate::state::mirror;

impl Rules for Ownership {
    fn admit(new: Option<&Self>, bucket: &mut BucketRow, _: &mut Apply<'_>) -> Result<()> {
        let rule = Rule::try_from(new.map_or(0, |it| it.rule))
            .map_err(|_| refuse::invalid("this ownership is unknown: upgrade the OMs"))?;
        // The ACL of a target is that of its source, and changes only after the settings.
        if mirror::is_fenced(bucket) {
            return Ok(());
        }
        let is_for_others = |it: &AclEntry| {
            !it.is_default
                && it.grants() != 0
                && (it.r#type() != AclType::User || it.name != bucket.owner)
        };
        let mut entries = bucket.inode.iter().flat_map(|it| &it.acls);
        match rule == Rule::BucketOwnerEnforced && entries.any(is_for_others) {
            true => Err(refuse::invalid(format!(
                "{ACL_IN_USE}: move them to a policy, and make the ACL private"
            ))),
            false => Ok(()),
        }
    }
}
