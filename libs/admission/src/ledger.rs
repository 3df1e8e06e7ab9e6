//! The accounts of a pool, and the order of its waiting requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::oneshot;

/// A user may hold this many times the part that stays free.
const HELD_PER_FREE: usize = 7;

/// The amount that a user would hold with the first waiting request, and that request's ticket. The lowest rank is next.
type Rank = (usize, u64);

#[derive(Debug)]
pub(super) struct Ledger {
    free: usize,
    free_places: usize,
    /// The most that a user may hold with more than one permit.
    ceiling: usize,
    last_ticket: u64,
    /// Only the users that hold or wait.
    accounts: BTreeMap<Arc<str>, Account>,
    /// The users that wait.
    order: BTreeMap<Rank, Arc<str>>,
}

#[derive(Debug, Default)]
struct Account {
    held: usize,
    /// The cost of each waiting request, by ticket.
    queue: BTreeMap<u64, (usize, oneshot::Sender<()>)>,
}

impl Account {
    fn rank(&self) -> Option<Rank> {
        let (ticket, (cost, _)) = self.queue.first_key_value()?;
        Some((self.held + cost, *ticket))
    }
}

/// Returns the most that a sole user can hold.
pub(super) fn share_of(capacity: usize) -> usize {
    (capacity - capacity.div_ceil(HELD_PER_FREE + 1)).max(1)
}

fn fits(held: usize, cost: usize, free: usize) -> bool {
    free.checked_sub(cost)
        .is_some_and(|left| held == 0 || held + cost <= left.saturating_mul(HELD_PER_FREE))
}

impl Ledger {
    pub(super) fn new(capacity: usize, places: usize) -> Self {
        Self {
            free: capacity,
            free_places: places,
            ceiling: usize::MAX,
            last_ticket: 0,
            accounts: BTreeMap::new(),
            order: BTreeMap::new(),
        }
    }

    pub(super) fn free(&self) -> usize {
        self.free
    }

    pub(super) fn free_places(&self) -> usize {
        self.free_places
    }

    pub(super) fn held_by(&self, user: &str) -> usize {
        self.standing(user).0
    }

    pub(super) fn serves_other_than(&self, user: &str) -> bool {
        self.accounts.keys().any(|name| **name != *user)
    }

    pub(super) fn set_ceiling(&mut self, ceiling: usize) {
        self.ceiling = ceiling;
        self.grant_due();
    }

    fn has_room(&self, held: usize, cost: usize) -> bool {
        fits(held, cost, self.free) && (held == 0 || held + cost <= self.ceiling)
    }

    /// Returns the name without an allocation if the user has an account.
    pub(super) fn name(&self, user: &str) -> Arc<str> {
        let known = self.accounts.get_key_value(user);
        known.map_or_else(|| user.into(), |(name, _)| name.clone())
    }

    /// Takes `cost` if it fits, and no waiting request is due first.
    pub(super) fn take(&mut self, user: &Arc<str>, cost: usize) -> bool {
        if cost == 0 {
            return true;
        }
        let (held, waiting) = self.standing(user);
        let next = self.order.first_key_value();
        let is_due = waiting == 0 && next.is_none_or(|(rank, _)| held + cost < rank.0);
        if !is_due || !self.has_room(held, cost) {
            return false;
        }
        self.free -= cost;
        self.accounts.entry(user.clone()).or_default().held += cost;
        true
    }

    /// Returns a ticket, and the signal that `cost` has been taken for it. `None` if the user has no place left.
    pub(super) fn enqueue(
        &mut self,
        user: &Arc<str>,
        cost: usize,
    ) -> Option<(u64, oneshot::Receiver<()>)> {
        if !fits(self.standing(user).1, 1, self.free_places) {
            return None;
        }
        self.free_places -= 1;
        self.last_ticket += 1;
        let (ticket, (grant, granted)) = (self.last_ticket, oneshot::channel());
        self.update(user, |account| {
            account.queue.insert(ticket, (cost, grant));
        });
        Some((ticket, granted))
    }

    /// Removes `ticket` from the queue if it still waits. Otherwise returns `cost` to the pool.
    pub(super) fn release(&mut self, user: &Arc<str>, cost: usize, ticket: Option<u64>) {
        let was_waiting = self.update(user, |account| {
            let was_waiting = ticket.is_some_and(|it| account.queue.remove(&it).is_some());
            if !was_waiting {
                account.held -= cost;
            }
            was_waiting
        });
        if was_waiting {
            self.free_places += 1;
        } else {
            self.free += cost;
        }
        self.grant_due();
    }

    /// Stops at the first request that does not fit, so that heavier users cannot starve it.
    fn grant_due(&mut self) {
        while let Some((&(total, ticket), user)) = self.order.first_key_value() {
            let held = self.held_by(user);
            if !self.has_room(held, total - held) {
                return;
            }
            let user = user.clone();
            self.free -= total - held;
            self.free_places += 1;
            self.update(&user, |account| {
                account.held = total;
                if let Some((_, grant)) = account.queue.remove(&ticket) {
                    // A request that has just been cancelled returns the cost itself.
                    let _ = grant.send(());
                }
            });
        }
    }

    /// Returns the amount that the user holds, and the number of the user's waiting requests.
    fn standing(&self, user: &str) -> (usize, usize) {
        let account = self.accounts.get(user);
        account.map_or((0, 0), |it| (it.held, it.queue.len()))
    }

    /// Changes an account, and keeps `order` in step.
    fn update<T>(&mut self, user: &Arc<str>, change: impl FnOnce(&mut Account) -> T) -> T {
        let account = self.accounts.entry(user.clone()).or_default();
        if let Some(rank) = account.rank() {
            self.order.remove(&rank);
        }
        let outcome = change(account);
        if let Some(rank) = account.rank() {
            self.order.insert(rank, user.clone());
        } else if account.held == 0 {
            self.accounts.remove(user);
        }
        outcome
    }
}
