//! Limits the connections of a gateway. A new one never waits: it replaces one that serves no admitted request.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

pub(super) const MAX_CONNECTIONS: usize = 4096;

/// The open connections. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Slots(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    open: usize,
    last_place: u64,
    /// The connections without an admitted request, by host and then from the oldest to the newest.
    idle: BTreeMap<IpAddr, BTreeMap<u64, CancellationToken>>,
}

/// An open connection.
pub(super) struct Slot {
    slots: Slots,
    pub(super) host: IpAddr,
    /// Cancelled when the connection must close.
    pub(super) evicted: CancellationToken,
    /// Locked before the table.
    usage: Mutex<Usage>,
}

#[derive(Default)]
struct Usage {
    /// The latest key among the idle connections.
    place: u64,
    claims: usize,
    user: String,
}

/// Protects a connection from eviction until it is dropped.
pub(super) struct Claim(Arc<Slot>);

impl Table {
    fn insert(&mut self, host: IpAddr, evicted: &CancellationToken) -> u64 {
        self.last_place += 1;
        let own = self.idle.entry(host).or_default();
        own.insert(self.last_place, evicted.clone());
        self.last_place
    }

    fn remove(&mut self, host: IpAddr, place: u64) -> Option<CancellationToken> {
        let own = self.idle.get_mut(&host)?;
        let removed = own.remove(&place);
        if own.is_empty() {
            self.idle.remove(&host);
        }
        removed
    }

    /// Closes the oldest idle connection of the host that has the most.
    fn evict(&mut self) {
        let hosts = self.idle.iter();
        let victim = hosts
            .filter_map(|(host, own)| Some((Reverse(own.len()), *own.keys().next()?, *host)))
            .min();
        if let Some(evicted) = victim.and_then(|(_, place, host)| self.remove(host, place)) {
            evicted.cancel();
        }
    }
}

impl Slots {
    pub(super) fn open(&self, host: IpAddr) -> Arc<Slot> {
        let (mut table, evicted) = (self.0.lock(), CancellationToken::new());
        let place = table.insert(host, &evicted);
        table.open += 1;
        if table.open > MAX_CONNECTIONS {
            table.evict();
        }
        Arc::new(Slot {
            slots: self.clone(),
            host,
            evicted,
            usage: Mutex::new(Usage {
                place,
                ..Usage::default()
            }),
        })
    }
}

impl Slot {
    /// Fails after an eviction, so that no change begins whose response would be lost.
    pub(super) fn claim(self: &Arc<Self>, user: &str) -> Option<Claim> {
        let mut usage = self.usage.lock();
        if usage.claims == 0 {
            self.slots.0.lock().remove(self.host, usage.place)?;
        }
        usage.claims += 1;
        user.clone_into(&mut usage.user);
        Some(Claim(self.clone()))
    }

    /// Returns the user of the latest admitted request, or an empty name.
    pub(super) fn user(&self) -> String {
        self.usage.lock().user.clone()
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let slot = &self.0;
        let mut usage = slot.usage.lock();
        usage.claims -= 1;
        if usage.claims == 0 {
            usage.place = slot.slots.0.lock().insert(slot.host, &slot.evicted);
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut table = self.slots.0.lock();
        table.open -= 1;
        table.remove(self.host, self.usage.get_mut().place);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_connection_replaces_the_oldest_idle_one_of_the_host_with_the_most() {
        let slots = Slots::default();
        let open = |host: u8| slots.open(IpAddr::from([10, 0, 0, host]));
        let mut all = vec![open(1)];
        all.extend((1..MAX_CONNECTIONS).map(|_| open(2)));
        let running = all[1].claim("bob").unwrap();
        drop(all[2].claim("bob"));
        all.push(open(1));
        let evicted = (0..all.len()).filter(|n| all[*n].evicted.is_cancelled());
        assert_eq!(evicted.collect::<Vec<_>>(), [3]);
        assert!(all[3].claim("bob").is_none());
        drop((all, running));
        let table = slots.0.lock();
        assert_eq!((table.open, table.idle.len()), (0, 0));
    }
}
