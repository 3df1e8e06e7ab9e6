#![allow(clippy::unwrap_used)]

use ozone_common::ids::SessionId;
use ozone_kv::EncodeKey;

use ozone_proto::namespace::SessionRow;
use prost::Message;

use super::*;
use crate::store::memory_rows::MemoryRows;

fn client(number: u8) -> ClientId {
    [number; 16]
}

fn call(of: u8, id: u64, lowest_pending: u64) -> Call {
    Call {
        client: client(of),
        id,
        lowest_pending,
    }
}

/// A cache and its rows, updated as the state machine would.
struct Fixture {
    cache: RetryCache,
    db: MemoryRows,
    index: u64,
}

impl Fixture {
    fn new(max_clients: usize, max_bytes: usize) -> Self {
        Self {
            cache: RetryCache::with_limits(max_clients, max_bytes),
            db: MemoryRows::default(),
            index: 0,
        }
    }

    fn reply(&mut self, call: Call, response: &str) {
        self.index += 1;
        let response = Bytes::from(response.to_owned());
        let changes = self.cache.insert(&call, self.index, response);
        self.db.write(changes);
    }

    /// Reloads the cache from its rows, and checks that it is unchanged.
    fn restart(&mut self) {
        let mut cache = RetryCache::with_limits(self.cache.max_clients, self.cache.max_bytes);
        cache.read(&self.db).unwrap();
        assert_eq!(cache.idle, self.cache.idle);
        assert_eq!(cache.by_index, self.cache.by_index);
        assert_eq!(cache.unacknowledged, self.cache.unacknowledged);
        assert_eq!(cache.by_size, self.cache.by_size);
        assert_eq!(cache.bytes, self.cache.bytes);
        self.cache = cache;
    }

    fn find(&self, of: u8, id: u64) -> Option<Bytes> {
        self.cache.find(&call(of, id, 0)).unwrap()
    }

    fn is_late(&self, of: u8, id: u64) -> bool {
        self.cache.find(&call(of, id, 0)).is_err()
    }
}

#[test]
fn calls_below_the_low_water_mark_are_refused() {
    let mut fixture = Fixture::new(10, 10_000);
    fixture.reply(call(1, 1, 1), "one");
    fixture.reply(call(1, 3, 1), "three");
    assert_eq!(fixture.find(1, 1).unwrap(), "one");
    assert_eq!(fixture.find(1, 2), None, "call 2 is in flight");
    fixture.reply(call(1, 4, 3), "four");
    fixture.restart();
    assert!(fixture.is_late(1, 1) && fixture.is_late(1, 2));
    assert_eq!(fixture.find(1, 3).unwrap(), "three");
    assert_eq!(fixture.find(1, 5), None);
    assert_eq!(fixture.find(2, 1), None, "the mark is per client");
}

#[test]
fn the_mark_never_exceeds_the_current_call() {
    let mut fixture = Fixture::new(10, 10_000);
    fixture.reply(call(1, 5, u64::MAX), "five");
    fixture.restart();
    assert_eq!(fixture.find(1, 5).unwrap(), "five");
    assert_eq!(fixture.find(1, 6), None);
}

#[test]
fn a_full_cache_evicts_the_oldest_replies_and_refuses_their_calls() {
    let capacity = 30 * (100 + OVERHEAD);
    let mut fixture = Fixture::new(100, capacity);
    let response = "x".repeat(100);
    for of in 1..=33 {
        fixture.reply(call(of, 7, 1), &response);
    }
    fixture.restart();
    assert!(
        fixture.is_late(1, 7) && fixture.is_late(2, 7),
        "applied already"
    );
    assert_eq!(fixture.find(3, 7).unwrap(), response);
    assert_eq!(fixture.find(1, 8), None);
}

#[test]
fn a_client_with_large_replies_evicts_only_its_own() {
    for size in [1000, 100_000] {
        let mut fixture = Fixture::new(10, 10_000);
        fixture.reply(call(1, 1, 1), "awaited");
        for id in 1..=50 {
            fixture.reply(call(2, id, 1), &"x".repeat(size));
            fixture.restart();
            assert_eq!(fixture.find(2, id).unwrap().len(), size);
            assert!(fixture.cache.bytes <= 10_000 + size + OVERHEAD);
        }
        assert_eq!(fixture.find(1, 1).unwrap(), "awaited");
        assert!(fixture.is_late(2, 1));
    }
}

#[test]
fn the_least_recently_active_client_without_a_session_is_evicted() {
    let mut fixture = Fixture::new(2, 10_000);
    let session = SessionRow {
        id: 77,
        client_id: client(1).to_vec().into(),
        ..Default::default()
    };
    let key = (tables::SESSION.name(), SessionId(77).encode());
    fixture.db.0.insert(key.clone(), session.encode_to_vec());
    fixture.cache.session_opened(77, &client(1));
    for of in [1, 2, 3] {
        fixture.reply(call(of, 1, 1), "first");
        fixture.reply(call(of, 2, 2), "second");
    }
    fixture.reply(call(2, 3, 3), "third");
    fixture.reply(call(4, 1, 1), "first");
    fixture.restart();
    assert!(fixture.is_late(1, 1), "its session lives");
    assert!(fixture.is_late(2, 1), "it has called since");
    assert_eq!(fixture.find(3, 1), None, "evicted");
    fixture.db.0.remove(&key);
    fixture.cache.session_closed(77);
    fixture.restart();
    fixture.reply(call(5, 1, 1), "first");
    fixture.restart();
    assert_eq!((fixture.find(1, 1), fixture.find(2, 1)), (None, None));
    assert_eq!(fixture.db.rows(), 4, "two clients, a reply each");
}

#[test]
fn a_client_with_many_replies_is_evicted_incrementally() {
    let mut fixture = Fixture::new(1, usize::MAX);
    let many = 3 * MAX_DROPS as u64;
    (1..=many).for_each(|id| fixture.reply(call(1, id, 1), "never awaited"));
    for of in 2..8 {
        let before = fixture.db.rows();
        fixture.reply(call(of, 1, 1), "first");
        assert!(before <= fixture.db.rows() + MAX_DROPS + 8);
        fixture.restart();
    }
    assert_eq!(fixture.db.rows(), 2);
}

#[test]
fn clients_without_a_mark_evict_only_each_other() {
    let mut fixture = Fixture::new(100, 40 * OVERHEAD);
    fixture.reply(call(0, 1, 1), "awaited");
    let id = unacknowledged::call_id(None, 5, 0);
    for of in 1..=90 {
        fixture.reply(call(of, id, 0), "");
        fixture.restart();
    }
    assert_eq!(fixture.find(0, 1).unwrap(), "awaited");
    assert!(fixture.is_late(69, id));
    assert!(fixture.find(70, id).is_some());
}

#[test]
fn call_numbers_may_wrap_around() {
    let mut fixture = Fixture::new(10, 10 * OVERHEAD);
    let id_of = |fixture: &Fixture, round: u32, step| {
        let newest = fixture.cache.newest_call(&client(1));
        unacknowledged::call_id(newest, (round % 16) << 27, step)
    };
    for round in 0..40 {
        for step in [1, 0] {
            let id = id_of(&fixture, round, step);
            assert_eq!(fixture.find(1, id), None);
            fixture.reply(call(1, id, 0), &format!("{round}.{step}"));
        }
        fixture.restart();
        let earlier = round.saturating_sub(1);
        assert_eq!(
            fixture.find(1, id_of(&fixture, earlier, 1)).unwrap(),
            format!("{earlier}.1")
        );
    }
}
