//! GetUsage, ReserveQuota, RepairQuota and CorrectUsage (docs/guide/quotas.md).

use ozone_model::BucketQuota;
use ozone_proto::namespace::{
    Amount, BucketRow, CorrectUsageRequest, CorrectUsageResponse, DirRef, GetUsageRequest,
    GetUsageResponse, QuotaMode, RepairQuotaRequest, RepairQuotaResponse, Reservation,
    ReserveQuotaRequest, ReserveQuotaResponse,
};

use crate::access::rights::{Access, NeedVisitor, Right};
use crate::error::{Result, refuse};
use crate::leader::Leader;
use crate::ops::inode;
use crate::ops::operation::{
    LeaseEffects, Operation, ReadOperation, RowBound, Space, Visitor, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::namespace::{self, key_path};
use crate::state::target::Target;
use crate::state::usage::{self, limits as quotas};
use crate::store::layout_version::{Feature, LayoutVersion};
use crate::store::rows::Rows;

/// A mount may reserve this fraction of the quota that is neither used nor reserved by others.
const SHARE_DIVISOR: u64 = 8;
/// A smaller share is not worth its commands: mounts then write through.
const MIN_SHARE: Amount = Amount {
    space: 1 << 20,
    names: 8,
};
/// Maximum number of reservations for buffered changes in a bucket. Every change of its usage rewrites them.
const MAX_RESERVATIONS: usize = 64;

fn bucket_of(rows: &impl Rows, dir: Option<&DirRef>) -> Result<BucketRow> {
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

    fn targets(&self, visit: Visitor<'_>) {
        visit(match &self.root {
            Some(root) => Target::ObjectId(root.bucket_id),
            None => Target::Bucket(&self.volume, &self.bucket),
        });
    }

    fn needs(&self, visit: NeedVisitor<'_>) {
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
        Ok(GetUsageResponse {
            usage: Some(usage.without_link_balance()),
            quota: Some(quota),
            mode: bucket.quota_mode().into(),
            recount_due: bucket.is_recount_due(),
            corrected: bucket.accounting.map_or(0, |state| state.corrected),
        })
    }
}

impl Operation for ReserveQuotaRequest {
    type Reply = ReserveQuotaResponse;

    fn access(&self) -> Access<'_> {
        Access::Right(Right::Write)
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(Target::Session(self.session));
        visit(Target::Blocks(self.root.as_ref()));
    }

    fn needs(&self, visit: NeedVisitor<'_>) {
        if self.wants_more || self.keep.is_some_and(|keep| keep != Amount::default()) {
            visit(Right::Write, Target::Blocks(self.root.as_ref()));
        }
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Limited
    }
}

impl WriteOperation for ReserveQuotaRequest {
    fn space(&self) -> Space {
        Space::Frees
    }

    fn since_layout(&self) -> LayoutVersion {
        Feature::Quotas.layout()
    }

    fn lease_effects(&self) -> LeaseEffects {
        LeaseEffects::METADATA
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        if self.session == 0 {
            return Err(refuse::invalid("a reservation requires a session"));
        }
        inode::commit::check_session(apply, self.session)?;
        let mut bucket = bucket_of(apply, self.root.as_ref())?;
        quotas::drop_ended_reservations(apply, &mut bucket)?;
        let all = &mut bucket.accounting.get_or_insert_default().reservations;
        let is_own = |it: &mut Reservation| (it.session, it.upload) == (self.session, 0);
        let own = all.extract_if(.., is_own).last();
        let has_room = all.iter().filter(|it| it.upload == 0).count() < MAX_RESERVATIONS;
        let reserved = own.and_then(|own| own.amount).unwrap_or_default();
        let kept = reserved.zip(self.keep.unwrap_or_default(), u64::min);
        let mode = bucket.quota_mode();
        let share = match self.wants_more && has_room && mode == QuotaMode::Bucket {
            true => share(&bucket, Amount::default()),
            false => Amount::default(),
        };
        // The mount may spend all that it keeps before this reply arrives.
        let granted = share - self.keep.unwrap_or_default();
        let own = Some(kept + granted).filter(|amount| *amount != Amount::default());
        let state = bucket.accounting.get_or_insert_default();
        state.reservations.extend(own.map(|amount| Reservation {
            session: self.session,
            amount: Some(amount),
            upload: 0,
        }));
        apply.put_bucket(&bucket);
        Ok(ReserveQuotaResponse {
            granted: Some(granted),
            share: Some(share),
            mode: mode.into(),
        })
    }
}

/// Returns the most that one session may reserve beyond the `growth` that it needs now.
pub(super) fn share(bucket: &BucketRow, growth: Amount) -> Amount {
    let taken = bucket.usage().amount() + bucket.reserved() + growth;
    bucket.quota().free(taken).zip(MIN_SHARE, |free, least| {
        Some(free / SHARE_DIVISOR)
            .filter(|share| *share >= least)
            .unwrap_or(0)
    })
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

    fn since_layout(&self) -> LayoutVersion {
        Feature::Quotas.layout()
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

    fn since_layout(&self) -> LayoutVersion {
        Feature::LinkBalances.layout()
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
        }
        for change in &self.owners {
            usage::owners::add(apply, root.bucket(), change.clone())?;
        }
        let bucket = namespace::bucket_by_id(apply, root.volume(), root.bucket())?;
        if let Some((mut bucket, corrected)) = bucket.zip(self.corrected) {
            let state = bucket.accounting.get_or_insert_default();
            (state.counted, state.recount_due, state.corrected) = (true, false, corrected);
            state.owners_counted = apply.command.layout.has(Feature::OwnerUsage);
            state.links_counted = apply.command.layout.has(Feature::LinkBalances);
            apply.put_bucket(&bucket);
        }
        Ok(CorrectUsageResponse {})
    }
}
