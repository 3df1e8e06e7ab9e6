//! The new bucket of a clone. It gets today's rights of its source, which govern the snapshot too.

use ozone_proto::namespace::{BucketRow, InodeRow};
use ozone_proto::om::BucketLayoutProto;
use ozone_proto::restore::CloneBucketRequest;
use ozone_proto::settings::Journal;

use crate::access::rules;
use crate::error::{Result, refuse};
use crate::ops::bucket::create::{self, NewBucket};
use crate::state::apply::Apply;
use crate::state::namespace;

/// Returns the hidden, empty bucket.
pub(super) fn create(
    request: &CloneBucketRequest,
    apply: &mut Apply<'_>,
    source: &BucketRow,
) -> Result<BucketRow> {
    let (volume, name) = (&request.target_volume, &request.target_bucket);
    let quota =
        |requested: Option<i64>, inherited| requested.filter(|it| *it > 0).unwrap_or(inherited);
    let new = NewBucket {
        name: name.clone(),
        owner: source.owner.clone(),
        layout: BucketLayoutProto::try_from(source.layout.cast_signed())
            .map_err(|_| refuse::not_supported())?,
        gdpr: false,
        replication: source.replication,
        ssd: source.ssd,
        default_undelete: false,
        quota_bytes: quota(request.quota_bytes, source.quota_bytes),
        quota_namespace: quota(request.quota_namespace, source.quota_namespace),
    };
    let root = create::create(apply, namespace::volume(apply, volume)?, new)?;
    let old = source.inode.clone().unwrap_or_default();
    let bucket = BucketRow {
        hidden: true,
        inode: Some(InodeRow {
            mode: old.mode,
            uid: old.uid,
            gid: old.gid,
            owner: old.owner,
            acls: old.acls,
            xattrs: old.xattrs,
            ..root
        }),
        versioning: source.versioning,
        encryption: source.encryption.clone(),
        public_access_block: source.public_access_block,
        ownership: source.ownership,
        undelete: source.undelete,
        // A larger journal needs an administrator.
        journal: source.journal.map(|it| Journal {
            max_bytes: it.max_bytes.min(Journal::in_effect(None, false).max_bytes),
            ..it
        }),
        ..namespace::bucket(apply, volume, name)?
    };
    // Only the text of a policy names its bucket.
    let mut rules = rules::of(apply, source)?;
    let [from, to] = [&source.name, name].map(|name| format!("arn:aws:s3:::{name}"));
    rules.policy_text = rules.policy_text.replace(&from, &to);
    rules::store(apply, bucket.clone(), rules)?;
    Ok(bucket)
}
