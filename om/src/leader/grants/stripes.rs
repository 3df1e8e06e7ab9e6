//! The latest change numbers, striped by object id. They reveal whether an object may have changed between a read and
//! the registration of its lease.

use parking_lot::Mutex;

const COUNT: usize = 4096;

pub(super) struct Stripes(Box<[Mutex<Stripe>]>);

#[derive(Default, Clone, Copy)]
struct Stripe {
    /// Number and author of the last change.
    last: u64,
    by: u64,
    /// Number of the last change by a session other than `by`.
    others: u64,
}

impl Stripes {
    pub(super) fn new() -> Self {
        Self((0..COUNT).map(|_| Mutex::default()).collect())
    }

    fn of(&self, object: u64) -> &Mutex<Stripe> {
        &self.0[usize::try_from(object % COUNT as u64).unwrap_or_default()]
    }

    /// Records that the session `by` has changed the object in change `number`.
    pub(super) fn note(&self, object: u64, by: u64, number: u64) {
        let mut stripe = self.of(object).lock();
        if stripe.by != by {
            stripe.others = stripe.last;
            stripe.by = by;
        }
        stripe.last = stripe.last.max(number);
    }

    /// Returns true if only `session` has changed the object's stripe after change `number`.
    pub(super) fn unchanged_by_others(&self, object: u64, session: u64, number: u64) -> bool {
        let stripe = *self.of(object).lock();
        let foreign = if stripe.by == session {
            stripe.others
        } else {
            stripe.last
        };
        foreign <= number
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_by_other_sessions_count() {
        let stripes = Stripes::new();
        assert!(stripes.unchanged_by_others(7, 1, 10));
        stripes.note(7, 1, 11);
        assert!(stripes.unchanged_by_others(7, 1, 10));
        assert!(!stripes.unchanged_by_others(7, 2, 10));
        stripes.note(7, 2, 12);
        stripes.note(7, 1, 13);
        assert!(!stripes.unchanged_by_others(7, 1, 11));
        assert!(stripes.unchanged_by_others(7, 1, 12));
    }
}
