//! The calls of Hadoop clients, which send no low-water mark.
//!
//! An id has a flag, the client's call number, and the step within that call. The client's numbers wrap around, but
//! the ids of a client must grow. So the id extends the number with the count of wraps.

use std::collections::BTreeSet;

use super::ClientId;

const FLAG: u64 = 1 << 63;
const STEP_BITS: u32 = u16::BITS;
/// Call numbers are below this value.
const NUMBERS: u64 = 1 << 31;
/// A number that is further behind the client's newest one counts as ahead of it.
const MAX_LAG: u64 = 1 << 28;

/// Returns the id of a step. `newest` is the client's highest id in the cache.
pub fn call_id(newest: Option<u64>, number: u32, step: u16) -> u64 {
    let oldest = newest.map_or(NUMBERS, |id| {
        ((id & !FLAG) >> STEP_BITS).saturating_sub(MAX_LAG)
    });
    let extended = oldest + u64::from(number).wrapping_sub(oldest) % NUMBERS;
    FLAG | (extended << STEP_BITS) | u64::from(step)
}

/// The cached replies to such calls. Only eviction removes them, so they have a share of the cache to themselves.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Unacknowledged {
    /// Log index, client and call id.
    by_index: BTreeSet<(u64, ClientId, u64)>,
    bytes: usize,
}

impl Unacknowledged {
    /// Counts a reply, unless its client sends a low-water mark.
    pub(super) fn add(&mut self, reply @ (_, _, id): (u64, ClientId, u64), bytes: usize) {
        if id & FLAG != 0 && self.by_index.insert(reply) {
            self.bytes += bytes;
        }
    }

    pub(super) fn remove(&mut self, reply @ (_, _, id): (u64, ClientId, u64), bytes: usize) {
        if id & FLAG != 0 && self.by_index.remove(&reply) {
            self.bytes -= bytes;
        }
    }

    /// Returns the oldest call, if the replies exceed `max_bytes`.
    pub(super) fn excess(&self, max_bytes: usize) -> Option<(ClientId, u64)> {
        let (_, client, id) = self.by_index.first()?;
        (self.bytes > max_bytes).then_some((*client, *id))
    }
}
