//! GetUsage, RepairQuota and CorrectUsage (docs/guide/quotas.md).

use ozone_model::BucketQuota;
use ozone_proto::namespace::{
    BucketRow, CorrectUsageRequest, CorrectUsageResponse, DirRef, GetUsageRequest,
    GetUsageResponse, RepairQuotaRequest, RepairQuotaResponse,
};

use crate::access::rights::{Access, Mounts, NeedVisitor, Right};
use crate::error::{Result, refuse};
use crate::leader::Leader;
use crate::ops::operation::{Operation, ReadOperation, RowBound, Space, Visitor, WriteOperation};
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

    fn access(&self) -> Access<'_> {
        Access::Right(Right::Stat)
    }

    fn needed_by(&self) -> Mounts {
        Mounts::All
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(match &self.root {
            Some(root) => Target::ObjectId(root.bucket_id),
            None => Target::Bucket(&self.volume, &self.bucket),
        });
    }

    fn needs(&self, visit: NeedVisitor<'_>) {
        if let Some(inode) = &self.scope_of {
            visit(Right::Stat, Target::Inode(Some(inode)));
        }
        match &self.root {
            Some(root) if self.key.is_empty() => visit(Right::Enter, Target::Blocks(Some(root))),
            Some(root) => visit(Right::Own, Target::Blocks(Some(root))),
            None if self.key.trim_matches('/').is_empty() => {
                visit(Right::Enter, Target::Bucket(&self.volume, &self.bucket))
            }
            None => visit(
                Right::List,
                Target::Key(&self.volume, &self.bucket, &format!("{}/", self.key)),
            ),
        }
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Few
    }
}

impl ReadOperation for GetUsageRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        let bucket = match &self.root {
            Some(root) => bucket_of(rows, Some(root))?,
            None => namespace::bucket(rows, &self.volume, &self.bucket)?,
        };
        let (usage, quota) = match self.key.trim_matches('/') {
            "" => (bucket.usage(), bucket.quota()),
            key => {
                let (_, row) = key_path::directory(rows, &namespace::bucket_root(&bucket), key)?;
                (row.usage.unwrap_or_default(), row.quota.unwrap_or_default())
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
            mode: bucket.quota_mode().into(),
            encrypts: bucket.encryption.is_some(),
            recount_due: bucket.is_recount_due(),
            corrected: bucket.accounting.map_or(0, |state| state.corrected),
        })
    }
}

impl Operation for RepairQuotaRequest {
    type Reply = RepairQuotaResponse;

    fn access(&self) -> Access<'_> {
        Access::Admin
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(Target::BucketMetadata(&self.volume, &self.bucket));
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Background
    }
}

impl WriteOperation for RepairQuotaRequest {
    fn space(&self) -> Space {
        Space::Frees
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let mut bucket = namespace::bucket(apply, &self.volume, &self.bucket)?;
        bucket.accounting.get_or_insert_default().recount_due = true;
        apply.put_bucket(&bucket);
        Ok(RepairQuotaResponse {})
    }

    async fn after_apply(&self, _: Option<&Self::Reply>, _: &[u8], leader: &Leader) -> Result<()> {
        leader.recount_due.notify_one();
        Ok(())
    }
}

impl Operation for CorrectUsageRequest {
    type Reply = CorrectUsageResponse;

    fn access(&self) -> Access<'_> {
        Access::Internal
    }

    fn targets(&self, _visit: Visitor<'_>) {}

    fn row_bound(&self) -> RowBound {
        RowBound::PerItem(self.corrections.len() + self.owners.len())
    }
}

impl WriteOperation for CorrectUsageRequest {
    fn space(&self) -> Space {
        Space::Frees
    }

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
