//! ReserveQuota: sets quota aside for the changes that a mount buffers in one scope (docs/guide/quotas.md).

use ozone_model::BucketQuota;
use ozone_proto::namespace::{
    Amount, BucketRow, QuotaMode, Reservation, ReserveQuotaRequest, ReserveQuotaResponse,
};

use super::usage::bucket_of;
use crate::access::rights::{Access, Mounts, Right};
use crate::error::{Result, refuse};
use crate::ops::inode;
use crate::ops::operation::{
    LeaseEffects, Operation, Prepare, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::target::Target;
use crate::state::usage::limits;
use crate::state::usage::scopes::{self, QuotaPath};

/// A mount may reserve this fraction of the quota that is neither used nor reserved by others.
const SHARE_DIVISOR: u64 = 8;
/// A smaller share is not worth its commands: mounts then write through.
const MIN_SHARE: Amount = Amount {
    space: 1 << 20,
    names: 8,
};
/// Maximum number of reservations for buffered changes in a bucket, without and with directory quotas. Every change of
/// its usage rewrites them.
const MAX_RESERVATIONS: usize = 64;
const MAX_SCOPED_RESERVATIONS: usize = 256;
/// Maximum number of nested directory quotas in a reservation.
const MAX_NESTING: usize = 16;

/// Returns the request's scope, or `None` for that of the bucket.
fn directory_of(request: &ReserveQuotaRequest) -> Option<u64> {
    let bucket = request.root.unwrap_or_default().bucket_id;
    Some(request.scope).filter(|scope| ![0, bucket].contains(scope))
}

impl Operation for ReserveQuotaRequest {
    type Reply = ReserveQuotaResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::Writable,
        effects: LeaseEffects::METADATA,
        unblocks_others: true,
        ..Verb::write(Access::Right(Right::Write), RowBound::Limited, Space::Frees)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.name(Target::Session(self.session));
        targets.name(Target::Blocks(self.root.as_ref()));
        targets.need(
            Right::Name,
            Target::ObjectId(self.root.unwrap_or_default().bucket_id),
        );
        if self.wants_more || self.keep.is_some_and(|keep| keep != Amount::default()) {
            let bucket = Target::Blocks(self.root.as_ref());
            targets.need(
                Right::Write,
                directory_of(self).map_or(bucket, Target::ObjectId),
            );
        }
    }
}

impl WriteOperation for ReserveQuotaRequest {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let bucket = self.root.unwrap_or_default().bucket_id;
        self.wants_more &= !ctx.leader.reservation_pauses.is_pending(&bucket);
        Ok(())
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        if self.session == 0 {
            return Err(refuse::invalid("a reservation requires a session"));
        }
        inode::commit::check_session(apply, self.session)?;
        let mut bucket = bucket_of(apply, self.root.as_ref())?;
        limits::drop_ended_reservations(apply, &mut bucket)?;
        let (scope, mode) = (directory_of(self), bucket.quota_mode());
        let path = match scope {
            Some(id) => QuotaPath::of(&*apply, &bucket, id)?,
            None => QuotaPath::default(),
        };
        let directories = path.ids();
        let has_scopes = self.scope != 0 && scopes::are_used(&bucket);
        let capacity = match mode {
            _ if path.nearest() != scope || directories.len() > MAX_NESTING => 0,
            QuotaMode::Bucket => MAX_RESERVATIONS,
            QuotaMode::Directories if has_scopes => MAX_SCOPED_RESERVATIONS,
            QuotaMode::Directories | QuotaMode::Unlimited => 0,
        };
        let all = &mut bucket.accounting.get_or_insert_default().reservations;
        let is_own = |it: &mut Reservation| {
            (it.session, it.upload, it.directories.first().copied()) == (self.session, 0, scope)
        };
        let own = all
            .extract_if(.., is_own)
            .last()
            .filter(|own| own.directories == directories);
        let has_room = all.iter().filter(|it| it.upload == 0).count() < capacity;
        let reserved = own.and_then(|own| own.amount).unwrap_or_default();
        let kept = reserved.zip(self.keep.unwrap_or_default(), u64::min);
        let share = if self.wants_more && has_room {
            share_below(apply, &bucket, &path)?
        } else {
            Amount::default()
        };
        // The mount may spend all that it keeps before this reply arrives.
        let granted = share - self.keep.unwrap_or_default();
        let own = Some(kept + granted).filter(|amount| *amount != Amount::default());
        let state = bucket.accounting.get_or_insert_default();
        state.reservations.extend(own.map(|amount| Reservation {
            session: self.session,
            amount: Some(amount),
            upload: 0,
            directories,
        }));
        if has_scopes && state.scope_epoch == 0 {
            // Commands of older layouts have changed scopes without an epoch.
            state.scope_epoch = apply.index;
        }
        let scope_epoch = has_scopes.then_some(state.scope_epoch);
        apply.put_bucket(&bucket);
        Ok(ReserveQuotaResponse {
            granted: Some(granted),
            share: Some(share),
            mode: mode.into(),
            scope_epoch,
        })
    }
}

/// Returns the most that one session may reserve of the quotas of the bucket and its owner, beyond the `growth` that it needs now.
pub(super) fn share(apply: &Apply<'_>, bucket: &BucketRow, growth: Amount) -> Result<Amount> {
    let all = limits::of_bucket(apply, bucket)?;
    let shares = all.iter().map(|it| share_of(it.free(bucket, growth)));
    Ok(shares.reduce(|a, b| a.zip(b, u64::min)).unwrap_or_default())
}

/// Returns the smallest share of the bucket's quota and of those on `path`.
fn share_below(apply: &Apply<'_>, bucket: &BucketRow, path: &QuotaPath) -> Result<Amount> {
    let mut least = share(apply, bucket, Amount::default())?;
    for (id, row) in &path.directories {
        let free = row
            .quota
            .unwrap_or_default()
            .free(limits::taken(apply, bucket, (*id, row))?);
        least = least.zip(share_of(free), u64::min);
    }
    Ok(least)
}

fn share_of(free: Amount) -> Amount {
    free.zip(MIN_SHARE, |free, least| {
        Some(free / SHARE_DIVISOR)
            .filter(|share| *share >= least)
            .unwrap_or(0)
    })
}
