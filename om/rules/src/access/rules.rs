//! The row with a bucket's policy and prefix ACLs. Most buckets have none, which their own row tells.

use ozone_om_schema::RulesKey;
use ozone_proto::namespace::{AclEntry, BucketRow, BucketRules};
use ozone_proto::om::Status;
use prost::Message;

use crate::error::{OmError, Result};
use crate::state::apply::Apply;
use crate::state::namespace::ROW_VERSION;
use crate::store::rows::Rows;
use crate::tables;

/// Maximum size of the row in bytes. Every checked request in the bucket reads it.
const MAX_BYTES: usize = 64 << 10;

pub fn of(rows: &impl Rows, bucket: &BucketRow) -> Result<BucketRules> {
    if !bucket.has_rules {
        return Ok(BucketRules::default());
    }
    let found = tables::RULES.get(rows, &RulesKey(bucket.id()))?;
    Ok(found.unwrap_or_default())
}

pub fn store(apply: &mut Apply<'_>, mut bucket: BucketRow, mut rules: BucketRules) -> Result<()> {
    rules.version = ROW_VERSION;
    rules.prefixes.retain(|prefix| !prefix.acls.is_empty());
    if rules.encoded_len() > MAX_BYTES {
        let message = format!(
            "the policy and the prefix ACLs of a bucket may take {MAX_BYTES} bytes: remove some, or use groups"
        );
        return Err(OmError::refused(Status::NoSpace, message));
    }
    let key = RulesKey(bucket.id());
    bucket.has_rules = rules.policy.is_some() || !rules.prefixes.is_empty();
    match bucket.has_rules {
        true => apply.put(tables::RULES, &key, &rules),
        false => apply.delete(tables::RULES, &key),
    }
    apply.put_bucket(&bucket);
    Ok(())
}

/// Returns the ACL of the longest prefix of `key` that has one.
pub(crate) fn prefix_acl<'r>(rules: &'r BucketRules, key: &str) -> &'r [AclEntry] {
    let matching = rules
        .prefixes
        .iter()
        .filter(|it| key.starts_with(&it.prefix));
    matching
        .max_by_key(|it| it.prefix.len())
        .map_or(&[], |it| &it.acls)
}
