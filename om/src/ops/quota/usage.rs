//! GetUsage, RepairQuota and CorrectUsage (docs/guide/quotas.md).

use ozone_model::BucketQuota;
use ozone_proto::namespace::{
    BucketRow, CorrectUsageRequest, CorrectUsageResponse, DirRef, GetUsageRequest,
    GetUsageResponse, RepairQuotaRequest, RepairQuotaResponse,
};

use crate::access::rights::{Access, Mounts, Right};
use crate::error::{Result, refuse};
use crate::leader::Leader;
use crate::ops::operation::{
    Operation, Plan, ReadOperation, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::namespace::{self, key_path};
use crate::state::target::Target;
use crate::state::usage::{self, scopes};
use crate::store::rows::Rows;

pub(super) fn bucket_of(rows: &impl Rows, dir: Option<&DirRef>) -> Result<BucketRow> {
    let dir = namespace::dir_of(dir)?;
    let bucket = namespace::bucket_by_id(rows, dir.volume(), dir.bucket())?;
    let bucket = bucket.filter(|bucket| !namespace::is_link(bucket));
    bucket.ok_or_else(|| refuse::no_directory(dir.bucket_id))
}

impl Operation for GetUsageRequest {
    type Reply = GetUsageResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::All,
        ..Verb::read(Access::Right(Right::Stat), RowBound::Few)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.name(match &self.root {
            Some(root) => Target::ObjectId(root.bucket_id),
            None => Target::Bucket(&self.volume, &self.bucket),
        });
        if let Some(inode) = &self.scope_of {
            targets.need(Right::Stat, Target::Inode(Some(inode)));
        }
        match &self.root {
            Some(root) if self.key.is_empty() => {
                targets.need(Right::Enter, Target::Blocks(Some(root)))
            }
            Some(root) => targets.need(Right::Own, Target::Blocks(Some(root))),
            None if self.key.trim_matches('/').is_empty() => {
                targets.need(Right::Enter, Target::Bucket(&self.volume, &self.bucket))
            }
            None => targets.need(
                Right::List,
                Target::Key(&self.volume, &self.bucket, &format!("{}/", self.key)),
            ),
        }
    }
}

impl ReadOperation for GetUsageRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        let bucket = match &self.root {
            Some(root) => bucket_of(rows, Some(root))?,
            None => namespace::bucket(rows, &self.volume, &self.bucket)?,
        };
        let (id, usage, quota) = match self.key.trim_matches('/') {
            "" => (bucket.id().0, bucket.usage(), bucket.quota()),
            key => {
                let (id, row) = key_path::directory(rows, &namespace::bucket_root(&bucket), key)?;
                (
                    id,
                    row.usage.unwrap_or_default(),
                    row.quota.unwrap_or_default(),
                )
            }
        };
        let inode = self
            .scope_of
            .as_ref()
            .filter(|_| bucket.has_directory_quotas());
        Ok(GetUsageResponse {
            scope: inode
                .map(|inode| scopes::of_inode(rows, &bucket, inode))
                .transpose()?,
            usage: Some(usage.without_link_balance()),
            quota: Some(quota),
            kept: Some(usage::kept::below(rows, bucket.id(), id)?).filter(|it| it.names > 0),
            mode: bucket.quota_mode().into(),
            encrypts: bucket.encryption.is_some(),
            recount_due: bucket.is_recount_due(),
            corrected: bucket.accounting.map_or(0, |state| state.corrected),
        })
    }
}

impl Operation for RepairQuotaRequest {
    type Reply = RepairQuotaResponse;
    const VERB: Verb = Verb::write(Access::Admin, RowBound::Background, Space::Frees);

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::BucketMetadata(&self.volume, &self.bucket));
    }
}

impl WriteOperation for RepairQuotaRequest {
    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let mut bucket = namespace::bucket(apply, &self.volume, &self.bucket)?;
        bucket.accounting.get_or_insert_default().recount_due = true;
        apply.put_bucket(&bucket);
        Ok(RepairQuotaResponse {})
    }

    async fn finish(&self, _: Option<&Self::Reply>, _: &[u8], leader: &Leader) -> Result<()> {
        leader.recount_due.notify_one();
        Ok(())
    }
}

impl Operation for CorrectUsageRequest {
    type Reply = CorrectUsageResponse;
    const VERB: Verb = Verb::write(Access::Internal, RowBound::PerItem(0), Space::Frees);

    fn targets(&self, _targets: &mut Targets<'_>) {}

    fn plan(&self) -> Plan {
        Plan {
            rows: RowBound::PerItem(self.corrections.len() + self.owners.len()),
            ..Self::VERB.plan()
        }
    }
}

impl WriteOperation for CorrectUsageRequest {
    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let root = *namespace::dir_of(self.root.as_ref())?;
        apply.usage.is_exempt = true;
        for correction in &self.corrections {
            let dir = DirRef {
                parent_id: correction.directory,
                ..root
            };
            apply.account(&dir, correction.change.unwrap_or_default());
            let unlinked = correction.unlinked.unwrap_or_default();
            usage::unlinked::add(apply, root.bucket(), dir.parent_id, unlinked)?;
        }
        for change in &self.owners {
            usage::owners::add(apply, root.bucket(), change.clone())?;
        }
        let bucket = namespace::bucket_by_id(apply, root.volume(), root.bucket())?;
        if let Some((mut bucket, corrected)) = bucket.zip(self.corrected) {
            let state = bucket.accounting.get_or_insert_default();
            (state.counted, state.recount_due, state.corrected) = (true, false, corrected);
            (state.owners_counted, state.links_counted) = (true, true);
            apply.put_bucket(&bucket);
            usage::held::recount(apply, &bucket)?;
        }
        Ok(CorrectUsageResponse {})
    }
}
