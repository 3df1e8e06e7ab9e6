//! Stores the settings of a bucket: small ones in its row, and the others beside it.

use ozone_model::native_acl::s3;
use ozone_om_schema::BucketSettingKey;
use ozone_proto::namespace::{AclEntry, BucketRow};
use ozone_proto::settings::ownership::Rule;
use ozone_proto::settings::{BucketSetting, SettingKind};
use prost::Message;

use crate::error::{Result, refuse};
use crate::state::apply::Apply;
use crate::store::rows::Rows;
use crate::tables;

/// Most writes in a bucket rewrite its row.
const MAX_BYTES_IN_ROW: usize = 1 << 10;
const MAX_BYTES_SEPARATE: usize = 256 << 10;

pub fn check_size(value: &BucketSetting) -> Result<()> {
    let (kind, bytes) = (value.kind(), value.encoded_len());
    let limit = match SettingKind::SEPARATE.contains(&kind) {
        true => MAX_BYTES_SEPARATE,
        false => MAX_BYTES_IN_ROW,
    };
    if bytes > limit {
        return Err(refuse::invalid(format!(
            "the setting {kind:?} takes {bytes} bytes: shorten it to {limit}"
        )));
    }
    Ok(())
}

pub fn get(
    rows: &impl Rows,
    bucket: &BucketRow,
    kind: SettingKind,
) -> Result<Option<BucketSetting>> {
    if SettingKind::SEPARATE.contains(&kind) {
        return tables::BUCKET_SETTING.get(rows, &BucketSettingKey::of(bucket, kind));
    }
    Ok(bucket.settings().into_iter().find(|it| it.kind() == kind))
}

/// Sets or removes a setting, and stores `bucket`.
pub fn store(
    apply: &mut Apply<'_>,
    mut bucket: BucketRow,
    kind: SettingKind,
    value: Option<&BucketSetting>,
) {
    let key = BucketSettingKey::of(&bucket, kind);
    match (SettingKind::SEPARATE.contains(&kind), value) {
        (true, Some(value)) => apply.put(tables::BUCKET_SETTING, &key, value),
        (true, None) => apply.delete(tables::BUCKET_SETTING, &key),
        (false, _) => bucket.set_setting(kind, value),
    }
    apply.put_bucket(&bucket);
    apply.inode_changed(bucket.id().0);
}

/// Removes the rows beside a bucket that is being deleted.
pub fn forget(apply: &mut Apply<'_>, bucket: &BucketRow) {
    for kind in SettingKind::SEPARATE {
        apply.delete(tables::BUCKET_SETTING, &BucketSettingKey::of(bucket, kind));
    }
}

/// Returns whether the bucket's owner owns a new key that asks for the entries `requested`.
pub(crate) fn owner_takes_key(bucket: &BucketRow, requested: &[AclEntry]) -> bool {
    match bucket.ownership.unwrap_or_default().rule() {
        Rule::ObjectWriter => false,
        Rule::BucketOwnerPreferred => {
            requested.contains(&AclEntry::nominal(&bucket.owner, s3::FULL_CONTROL))
        }
        Rule::BucketOwnerEnforced => true,
    }
}
