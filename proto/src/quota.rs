//! Arithmetic on usage and quotas.

use std::iter::Sum;
use std::ops::{Add, AddAssign, Neg, Sub};

use crate::namespace::{Amount, BucketRow, OrphanRow, Quota, Reservation, Usage};

impl Add for Usage {
    type Output = Self;

    /// Sparse files and copies that share blocks can make the sums of bytes overflow. Sizes wrap, so that they return to
    /// the exact value; space saturates, so that it passes no quota.
    fn add(self, other: Self) -> Self {
        Self {
            names: self.names + other.names,
            directories: self.directories + other.directories,
            size: self.size.wrapping_add(other.size),
            space: self.space.saturating_add(other.space),
            link_balance: self.link_balance.wrapping_add(other.link_balance),
        }
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl Neg for Usage {
    type Output = Self;

    fn neg(self) -> Self {
        Self {
            names: -self.names,
            directories: -self.directories,
            size: self.size.wrapping_neg(),
            space: self.space.saturating_neg(),
            link_balance: self.link_balance.wrapping_neg(),
        }
    }
}

impl Sub for Usage {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        self.add(-other)
    }
}

impl Sum for Usage {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), Add::add)
    }
}

impl Usage {
    /// Returns the counts alone. The link balance matters only between the directories of a bucket.
    pub fn without_link_balance(self) -> Self {
        Self {
            link_balance: 0,
            ..self
        }
    }

    /// Returns the part that quotas limit. Negative values count as 0.
    pub fn amount(self) -> Amount {
        Amount {
            space: self.space.max(0).unsigned_abs(),
            names: self.names.max(0).unsigned_abs(),
        }
    }
}

/// Saturates.
impl From<Amount> for Usage {
    fn from(amount: Amount) -> Self {
        let signed = |value| i64::try_from(value).unwrap_or(i64::MAX);
        Self {
            space: signed(amount.space),
            names: signed(amount.names),
            ..Self::default()
        }
    }
}

impl Amount {
    /// Combines the two dimensions separately.
    pub fn zip(self, other: Self, combine: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            space: combine(self.space, other.space),
            names: combine(self.names, other.names),
        }
    }

    /// Whether neither dimension of `other` is larger.
    pub fn covers(self, other: Self) -> bool {
        self.space >= other.space && self.names >= other.names
    }
}

/// Saturates.
impl Add for Amount {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.zip(other, u64::saturating_add)
    }
}

/// Saturates at 0.
impl Sub for Amount {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        self.zip(other, u64::saturating_sub)
    }
}

impl Quota {
    /// Reads the two fields of a volume or bucket, in which values below 1 mean no limit.
    pub fn from_signed(space: i64, names: i64) -> Self {
        let limit = |value: i64| (value > 0).then_some(value.unsigned_abs());
        Self {
            space: limit(space),
            names: limit(names),
        }
    }

    /// Returns space and names, with -1 for no limit.
    pub fn to_signed(self) -> (i64, i64) {
        let signed = |limit: Option<u64>| limit.map_or(-1, u64::cast_signed);
        (signed(self.space), signed(self.names))
    }

    /// Returns the rest after `used`: `u64::MAX` without a limit.
    pub fn free(self, used: Amount) -> Amount {
        let free = |limit: Option<u64>, used| limit.map_or(u64::MAX, |it| it.saturating_sub(used));
        Amount {
            space: free(self.space, used.space),
            names: free(self.names, used.names),
        }
    }
}

impl OrphanRow {
    /// Whether it is a deleted file that its bucket keeps, and that no session has open.
    pub fn is_only_kept(&self) -> bool {
        !self.kept_in.is_empty() && self.sessions.is_empty()
    }
}

impl BucketRow {
    /// Returns the usage of the whole bucket.
    pub fn usage(&self) -> Usage {
        let signed = |count| i64::try_from(count).unwrap_or(i64::MAX);
        let state = self.accounting.as_ref();
        Usage {
            names: signed(self.used_namespace),
            space: signed(self.used_bytes),
            directories: state.map_or(0, |state| state.directories),
            size: state.map_or(0, |state| state.size),
            link_balance: 0,
        }
    }

    pub fn quota(&self) -> Quota {
        Quota::from_signed(self.quota_bytes, self.quota_namespace)
    }

    /// Whether the counters are complete. Quotas are enforced only then.
    pub fn is_counted(&self) -> bool {
        self.accounting.as_ref().is_some_and(|state| state.counted)
    }

    /// Returns the reservations of uploads and of buffered changes.
    pub fn reservations(&self) -> impl Iterator<Item = &Reservation> {
        self.accounting.iter().flat_map(|state| &state.reservations)
    }

    /// Returns the reservations of uploads, without those for buffered changes.
    pub fn uploads(&self) -> impl Iterator<Item = &Reservation> {
        self.reservations().filter(|it| it.upload != 0)
    }
}
