//! The retry cache makes writes idempotent: a repeated call gets the first reply, and a late duplicate is refused.
//!
//! Example: a mount sends `unlink a` as call 42, and the leader dies before it replies. The mount sends call 42 to the
//! next leader, and gets the stored success instead of `ENOENT`. Its call 43 creates a new `a`, with the mark 43. A
//! delayed copy of call 42 is then refused, and cannot remove the new file.
//!
//! The cache is replicated state: the rows of `replyTable`, and this index of them in memory. Each call carries its
//! client's low-water mark, the lowest call id that the client still awaits. Replies below the mark are dropped. Calls
//! below it are refused, because applying a completed or abandoned call could undo later changes.
//!
//! Eviction depends only on the log and not on a clock, so all replicas refuse the same calls.

pub mod unacknowledged;

use std::collections::{BTreeSet, HashMap, VecDeque};

use bytes::Bytes;
use ozone_kv::{Batch, Keys};
use ozone_om_schema::{ReplyClientKey, ReplyKey};
use ozone_proto::namespace::{RetryCacheClientRow, RetryCacheRow};

use self::unacknowledged::Unacknowledged;
use crate::error::{OmError, Result, refuse};
use crate::state::namespace::ROW_VERSION;
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of tracked clients without a session. A client with a session is tracked until the session ends.
const MAX_CLIENTS: usize = 100_000;
/// Capacity in bytes, excluding the newest reply. Evicting a reply raises its client's mark above the call.
const MAX_BYTES: usize = 64 << 20;
/// A client that uses more than 1/`SHARES` of the capacity loses its replies first.
const SHARES: usize = 16;
/// Approximate memory overhead of one reply, in bytes.
const OVERHEAD: usize = 128;
/// Maximum number of rows that one eviction step drops. Bounds the work of a command.
const MAX_DROPS: usize = 64;

/// A random id that a client generates at startup.
pub type ClientId = [u8; 16];

/// The identity of a call, which is the same in every retry.
#[derive(Debug, Clone, Copy)]
pub struct Call {
    pub client: ClientId,
    /// Sequence number within the client.
    pub id: u64,
    /// The lowest call id that the client still awaits.
    pub lowest_pending: u64,
}

#[derive(Debug)]
pub struct RetryCache {
    clients: HashMap<ClientId, Client>,
    /// Clients without a session, by the log index of their last call.
    idle: BTreeSet<(u64, ClientId)>,
    /// All replies, as (log index, client, call id).
    by_index: BTreeSet<(u64, ClientId, u64)>,
    /// Clients with cached replies, by total size.
    by_size: BTreeSet<(usize, ClientId)>,
    unacknowledged: Unacknowledged,
    /// The clients of live sessions.
    sessions: HashMap<u64, ClientId>,
    bytes: usize,
    max_clients: usize,
    max_bytes: usize,
}

#[derive(Debug, Default)]
struct Client {
    /// The low-water mark. Calls below it are refused.
    mark: u64,
    /// Log index of the last call; 0 if the client has a session but has sent no call id yet.
    last: u64,
    sessions: usize,
    /// Bytes of its replies, with overhead.
    bytes: usize,
    /// Sorted by call id.
    replies: VecDeque<Reply>,
}

#[derive(Debug)]
struct Reply {
    id: u64,
    index: u64,
    response: Bytes,
}

impl Default for RetryCache {
    fn default() -> Self {
        Self::with_limits(MAX_CLIENTS, MAX_BYTES)
    }
}

impl RetryCache {
    fn with_limits(max_clients: usize, max_bytes: usize) -> Self {
        Self {
            clients: HashMap::new(),
            idle: BTreeSet::new(),
            by_index: BTreeSet::new(),
            by_size: BTreeSet::new(),
            unacknowledged: Unacknowledged::default(),
            sessions: HashMap::new(),
            bytes: 0,
            max_clients,
            max_bytes,
        }
    }

    /// Rebuilds the cache from its rows. The result equals the cache of a replica that has applied every command.
    pub fn load(rows: &impl Rows) -> Result<Self> {
        let mut cache = Self::default();
        cache.read(rows)?;
        Ok(cache)
    }

    fn read(&mut self, rows: &impl Rows) -> Result<()> {
        tables::REPLY_CLIENT.for_each(rows, Keys::all(), |key, row| {
            let client = self.clients.entry(key.client).or_default();
            (client.mark, client.last) = (row.low_water_mark, row.last_index);
            self.idle.insert((row.last_index, key.client));
            Ok(())
        })?;
        tables::REPLY.for_each(rows, Keys::all(), |key, row| {
            debug_assert!(
                self.clients.contains_key(&key.client),
                "a cached reply has no client row"
            );
            self.add_reply(key.client, key.call, row.index, row.response);
            Ok(())
        })?;
        tables::SESSION.for_each(rows, Keys::all(), |_, row| {
            self.session_opened(row.id, &row.client_id);
            Ok(())
        })
    }

    /// Returns the cached reply, or `None` for a new call. Refuses a call below the client's low-water mark.
    pub fn find(&self, call: &Call) -> Result<Option<Bytes>> {
        let Some(client) = self.clients.get(&call.client) else {
            return Ok(None);
        };
        if let Ok(at) = client.replies.binary_search_by_key(&call.id, |r| r.id) {
            return Ok(Some(client.replies[at].response.clone()));
        }
        match call.id < client.mark {
            true => Err(late(call, client.mark)),
            false => Ok(None),
        }
    }

    /// Returns the client's highest call id, or its mark if that is higher.
    pub fn newest_call(&self, client: &ClientId) -> Option<u64> {
        let client = self.clients.get(client)?;
        Some(
            client
                .mark
                .max(client.replies.back().map_or(0, |reply| reply.id)),
        )
    }

    /// Caches the reply to a call that was applied at `index`, and evicts old entries. The caller must write the
    /// returned changes.
    pub fn insert(&mut self, call: &Call, index: u64, response: Bytes) -> Batch {
        let mut changes = Batch::new();
        let client = self.clients.entry(call.client).or_default();
        debug_assert!(index > client.last, "log index {index} does not grow");
        self.idle.remove(&(client.last, call.client));
        client.last = index;
        client.mark = client.mark.max(call.lowest_pending.min(call.id));
        if client.sessions == 0 {
            self.idle.insert((index, call.client));
        }
        let mark = client.mark;
        self.drop_first(call.client, mark, &mut changes);
        let row = RetryCacheRow {
            version: ROW_VERSION,
            index,
            response: response.clone(),
        };
        tables::REPLY.put(&mut changes, &ReplyKey::new(call.client, call.id), &row);
        let mut marked = BTreeSet::from([call.client]);
        // Evict first, so that even a very large reply displaces no other.
        self.evict(&mut changes, &mut marked);
        self.add_reply(call.client, call.id, index, response);
        self.evict_idle_clients(&mut changes, &mut marked);
        for id in marked {
            if let Some(row) = self.client_row(&id) {
                tables::REPLY_CLIENT.put(&mut changes, &ReplyClientKey::new(id), &row);
            }
        }
        changes
    }

    fn client_row(&self, id: &ClientId) -> Option<RetryCacheClientRow> {
        let client = self.clients.get(id)?;
        Some(RetryCacheClientRow {
            version: ROW_VERSION,
            low_water_mark: client.mark,
            last_index: client.last,
        })
    }

    fn add_reply(&mut self, client: ClientId, id: u64, index: u64, response: Bytes) {
        self.by_index.insert((index, client, id));
        self.unacknowledged
            .add((index, client, id), response.len() + OVERHEAD);
        self.bytes += response.len() + OVERHEAD;
        let Client { bytes, replies, .. } = self.clients.entry(client).or_default();
        self.by_size.remove(&(*bytes, client));
        *bytes += response.len() + OVERHEAD;
        self.by_size.insert((*bytes, client));
        let at = replies.partition_point(|reply| reply.id < id);
        debug_assert!(
            replies.get(at).is_none_or(|reply| reply.id != id),
            "call {id} was applied twice"
        );
        replies.insert(
            at,
            Reply {
                id,
                index,
                response,
            },
        );
    }

    /// Drops replies of a client to calls below `mark`.
    fn drop_first(&mut self, id: ClientId, mark: u64, changes: &mut Batch) {
        let Some(client) = self.clients.get_mut(&id) else {
            return;
        };
        for _ in 0..MAX_DROPS {
            let Some(reply) = client.replies.pop_front_if(|reply| reply.id < mark) else {
                return;
            };
            let indexed = self.by_index.remove(&(reply.index, id, reply.id));
            debug_assert!(indexed, "reply {} is missing from the index", reply.id);
            self.unacknowledged
                .remove((reply.index, id, reply.id), reply.response.len() + OVERHEAD);
            self.bytes -= reply.response.len() + OVERHEAD;
            self.by_size.remove(&(client.bytes, id));
            client.bytes -= reply.response.len() + OVERHEAD;
            debug_assert!(
                client.bytes <= self.bytes && (client.bytes == 0) == client.replies.is_empty(),
                "the byte counts do not match the cached replies"
            );
            if client.bytes > 0 {
                self.by_size.insert((client.bytes, id));
            }
            tables::REPLY.delete(changes, &ReplyKey::new(id, reply.id));
        }
    }

    /// The call whose reply is evicted next: the first of the largest client, if that exceeds its share. Otherwise
    /// the oldest, because the last replies of clients that have exited must go before those of a busy mount.
    /// Clients without a low-water mark get half the capacity together.
    fn victim(&self) -> Option<(ClientId, u64)> {
        if let Some(oldest) = self.unacknowledged.excess(self.max_bytes / 2) {
            return Some(oldest);
        }
        if self.bytes <= self.max_bytes {
            return None;
        }
        let (bytes, largest) = self.by_size.last()?;
        if *bytes > self.max_bytes / SHARES {
            return Some((*largest, self.clients.get(largest)?.replies.front()?.id));
        }
        self.by_index.first().map(|(_, id, call)| (*id, *call))
    }

    /// Evicts replies while the cache exceeds its capacity.
    fn evict(&mut self, changes: &mut Batch, marked: &mut BTreeSet<ClientId>) {
        for _ in 0..MAX_DROPS {
            let Some((id, call)) = self.victim() else {
                return;
            };
            if let Some(client) = self.clients.get_mut(&id) {
                client.mark = client.mark.max(call + 1);
            }
            self.drop_first(id, call + 1, changes);
            marked.insert(id);
        }
    }

    /// Evicts the least recently active clients without a session while there are too many.
    fn evict_idle_clients(&mut self, changes: &mut Batch, marked: &mut BTreeSet<ClientId>) {
        while self.idle.len() > self.max_clients {
            let Some((last, id)) = self.idle.first().copied() else {
                return;
            };
            self.drop_first(id, u64::MAX, changes);
            if self.clients.get(&id).is_some_and(|c| !c.replies.is_empty()) {
                // The next command continues with this client.
                return;
            }
            self.clients.remove(&id);
            self.idle.remove(&(last, id));
            marked.remove(&id);
            tables::REPLY_CLIENT.delete(changes, &ReplyClientKey::new(id));
        }
    }

    /// Pins the client in the cache until the session ends.
    pub fn session_opened(&mut self, session: u64, client: &[u8]) {
        let Ok(id) = ClientId::try_from(client) else {
            return;
        };
        if self.sessions.insert(session, id).is_none() {
            let client = self.clients.entry(id).or_default();
            client.sessions += 1;
            self.idle.remove(&(client.last, id));
        }
    }

    /// Unpins the client if this was its last session.
    pub fn session_closed(&mut self, session: u64) {
        let Some(id) = self.sessions.remove(&session) else {
            return;
        };
        let Some(client) = self.clients.get_mut(&id) else {
            return;
        };
        debug_assert!(client.sessions > 0, "session {session} was not counted");
        client.sessions -= 1;
        if client.sessions > 0 {
            return;
        }
        // A client without a row would be missing after a restart, so drop it now to keep the replicas equal.
        let known = client.last > 0 || !client.replies.is_empty();
        match known {
            true => drop(self.idle.insert((client.last, id))),
            false => drop(self.clients.remove(&id)),
        }
    }
}

fn late(call: &Call, mark: u64) -> OmError {
    refuse::invalid(format!(
        "call {} arrived too late: it is below the client's low-water mark {mark}",
        call.id
    ))
}

#[cfg(test)]
mod tests;
