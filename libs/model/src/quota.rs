//! The usage that counts against a quota.

use std::ops::Add;

use ozone_proto::namespace::{
    Amount, BucketRow, InodeKind, InodeRow, InodeShare, Quota, QuotaMode, Usage,
};

use crate::redundancy::Redundancy;

/// An inode whose content counts against quotas.
pub trait ContentUsage {
    /// Returns the usage of a file's content. Holes take no space.
    fn content_usage(&self) -> Usage;
}

impl ContentUsage for InodeRow {
    fn content_usage(&self) -> Usage {
        let share = InodeShare {
            kind: self.kind,
            size: self.size,
            allocated: self.allocated,
            replication: self.replication,
            ..InodeShare::default()
        };
        share.content_usage()
    }
}

impl ContentUsage for InodeShare {
    fn content_usage(&self) -> Usage {
        if self.kind() != InodeKind::File {
            return Usage::default();
        }
        let space = Redundancy::of_row(self.replication).stored_bytes(self.allocated);
        Usage {
            size: self.size.cast_signed(),
            space: i64::try_from(space).unwrap_or(i64::MAX),
            ..Usage::default()
        }
    }
}

/// The state of quota enforcement in a bucket.
pub trait BucketQuota {
    /// Whether the bucket counts against a quota of its owner.
    fn charges_owner(&self) -> bool;

    /// Whether the bucket or its owner has a quota.
    fn is_limited(&self) -> bool;

    /// Returns the mode that mounts must follow. A quota from an older layout has none stored.
    fn quota_mode(&self) -> QuotaMode;

    /// Whether a directory of the bucket may have a quota.
    fn has_directory_quotas(&self) -> bool {
        self.quota_mode() == QuotaMode::Directories
    }

    /// Whether a counter is incomplete, or a recount was requested.
    fn is_recount_due(&self) -> bool;

    /// Returns the usage with the reservations of uploads, which no mount returns on request.
    fn usage_with_uploads(&self) -> Usage;

    /// Returns the sum of all reservations.
    fn reserved(&self) -> Amount;
}

impl BucketQuota for BucketRow {
    fn charges_owner(&self) -> bool {
        self.accounting.as_ref().is_some_and(|it| it.charges_owner)
    }

    fn is_limited(&self) -> bool {
        self.quota() != Quota::default() || self.charges_owner()
    }

    fn quota_mode(&self) -> QuotaMode {
        let own = match self.is_limited() {
            false => QuotaMode::Unlimited,
            true => QuotaMode::Bucket,
        };
        own.max(self.accounting.as_ref().map_or(own, |state| state.mode()))
    }

    fn is_recount_due(&self) -> bool {
        let state = self.accounting.as_ref();
        state.is_none_or(|state| {
            state.recount_due || !state.counted || !state.owners_counted || !state.links_counted
        })
    }

    fn usage_with_uploads(&self) -> Usage {
        let amounts = self.uploads().filter_map(|it| it.amount);
        self.usage() + amounts.map(Usage::from).sum()
    }

    fn reserved(&self) -> Amount {
        self.reservations()
            .filter_map(|it| it.amount)
            .fold(Amount::default(), Add::add)
    }
}
