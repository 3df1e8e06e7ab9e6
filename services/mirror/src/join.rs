//! Pairs the entries of two listings by path, in bounded memory.
//!
//! An entry waits for its partner. A merge cannot replace that, because each end lists versions in the order of its own
//! object ids. If too many entries wait, the join leaves the upper paths to a further pass over both listings.

use std::collections::BTreeMap;

use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use ozone_client::proto::TreeEntry;
use prost::Message;

use crate::error::Result;

const MAX_WAITING_BYTES: usize = 256 << 20;
/// The approximate bytes that a waiting entry takes besides its path and its encoding.
const ENTRY_OVERHEAD: usize = 150;

/// The entries of one path at the source and at the target.
pub(crate) type Pair<T = TreeEntry> = [Option<T>; 2];

pub(crate) type Listing<'a, T = TreeEntry> = BoxStream<'a, Result<T>>;

/// An entry of a listing.
pub(crate) trait Named: Message + Default + 'static {
    /// Returns the name that its partner has too.
    fn path(&self) -> Vec<u8>;
}

impl Named for TreeEntry {
    fn path(&self) -> Vec<u8> {
        self.path.to_vec()
    }
}

/// Returns each path once, in no particular order. Each call of `list` must give the same listings.
pub(crate) fn join<'a, T: Named>(
    list: impl Fn() -> [Listing<'a, T>; 2] + Send + 'a,
) -> BoxStream<'a, Result<Pair<T>>> {
    join_within(MAX_WAITING_BYTES, list)
}

fn join_within<'a, T: Named>(
    max_bytes: usize,
    list: impl Fn() -> [Listing<'a, T>; 2] + Send + 'a,
) -> BoxStream<'a, Result<Pair<T>>> {
    let join = Join {
        listings: list().map(Some),
        list: Box::new(list),
        listed: [0; 2],
        waiting: Default::default(),
        bytes: 0,
        max_bytes,
        pass: Pass::default(),
        deferred: Vec::new(),
    };
    stream::try_unfold(join, Join::step).boxed()
}

/// The range of paths that one reading of the listings pairs.
#[derive(Clone, Default)]
struct Pass {
    start: Vec<u8>,
    end: Option<Vec<u8>>,
    /// The positions at which earlier passes gave the range up. Each has returned the pairs that it had read by then.
    left_at: Vec<[u64; 2]>,
}

impl Pass {
    fn covers(&self, path: &[u8]) -> bool {
        self.start.as_slice() <= path && self.end.as_deref().is_none_or(|end| path < end)
    }

    fn repeats(&self, [source, target]: [u64; 2]) -> bool {
        self.left_at
            .iter()
            .any(|at| source <= at[0] && target <= at[1])
    }
}

struct Waiting {
    position: u64,
    /// Smaller than the entry, and independent of its page.
    encoded: Vec<u8>,
    bytes: usize,
}

struct Join<'a, T> {
    list: Box<dyn Fn() -> [Listing<'a, T>; 2] + Send + 'a>,
    /// `None` after the last entry.
    listings: [Option<Listing<'a, T>>; 2],
    /// The number of entries that this pass has read.
    listed: [u64; 2],
    /// The entries that the other side has not listed yet, by path.
    waiting: [BTreeMap<Vec<u8>, Waiting>; 2],
    bytes: usize,
    max_bytes: usize,
    pass: Pass,
    deferred: Vec<Pass>,
}

impl<T: Named> Join<'_, T> {
    async fn step(mut self) -> Result<Option<(Pair<T>, Self)>> {
        loop {
            // Both sides list their names in the same order, so the one with fewer waiting entries is behind.
            let side = match &self.listings {
                [Some(_), Some(_)] => 1 - self.fuller_side(),
                [source, _] => usize::from(source.is_none()),
            };
            if let Some(listing) = &mut self.listings[side] {
                let Some(entry) = listing.try_next().await? else {
                    self.listings[side] = None;
                    continue;
                };
                if let Some(pair) = self.add(side, entry)? {
                    return Ok(Some((pair, self)));
                }
                continue;
            }
            let side = usize::from(self.waiting[0].is_empty());
            if let Some((_, single)) = self.waiting[side].pop_first() {
                let entry = T::decode(&single.encoded[..])?;
                return Ok(Some((by_side(side, Some(entry), None), self)));
            }
            let Some(pass) = self.deferred.pop() else {
                return Ok(None);
            };
            self.listings = (self.list)().map(Some);
            (self.pass, self.listed, self.bytes) = (pass, [0; 2], 0);
        }
    }

    fn fuller_side(&self) -> usize {
        usize::from(self.waiting[1].len() >= self.waiting[0].len())
    }

    /// Returns the pair that the entry completes.
    fn add(&mut self, side: usize, entry: T) -> Result<Option<Pair<T>>> {
        self.listed[side] += 1;
        let (position, path) = (self.listed[side], entry.path());
        if !self.pass.covers(&path) {
            return Ok(None);
        }
        if let Some(other) = self.waiting[1 - side].remove(&path) {
            self.bytes -= other.bytes;
            if self.pass.repeats(by_side(side, position, other.position)) {
                return Ok(None);
            }
            let other = T::decode(&other.encoded[..])?;
            return Ok(Some(by_side(side, Some(entry), Some(other))));
        }
        // No further entry waits in this pass, so it defers no path that it has returned alone.
        if self.listings[1 - side].is_none() {
            return Ok(Some(by_side(side, Some(entry), None)));
        }
        let encoded = entry.encode_to_vec();
        let bytes = path.len() + encoded.len() + ENTRY_OVERHEAD;
        self.waiting[side].insert(
            path,
            Waiting {
                position,
                encoded,
                bytes,
            },
        );
        self.bytes += bytes;
        if self.bytes > self.max_bytes {
            self.defer_upper_half();
        }
        Ok(None)
    }

    fn defer_upper_half(&mut self) {
        let fuller = &self.waiting[self.fuller_side()];
        // Both ranges keep an entry, so the passes end.
        let Some(middle) = fuller.keys().nth(fuller.len().div_ceil(2)).cloned() else {
            return;
        };
        for waiting in &mut self.waiting {
            self.bytes -= waiting
                .split_off(&middle)
                .values()
                .map(|it| it.bytes)
                .sum::<usize>();
        }
        let mut upper = self.pass.clone();
        self.pass.end = Some(middle.clone());
        upper.start = middle;
        upper.left_at.push(self.listed);
        self.deferred.push(upper);
    }
}

/// Puts the source's value first.
fn by_side<T>(side: usize, own: T, other: T) -> [T; 2] {
    if side == 0 {
        [own, other]
    } else {
        [other, own]
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    fn listing(paths: Vec<u8>) -> Listing<'static> {
        let entry = |path: u8| TreeEntry {
            path: vec![path].into(),
            ..Default::default()
        };
        stream::iter(paths).map(entry).map(Ok).boxed()
    }

    /// Checks the pairs of a join with room for about ten entries, and returns the number of its passes.
    async fn passes(ends: [Vec<u8>; 2]) -> usize {
        let passes = AtomicUsize::new(0);
        let pairs = join_within(10 * ENTRY_OVERHEAD, || {
            passes.fetch_add(1, Ordering::Relaxed);
            [listing(ends[0].clone()), listing(ends[1].clone())]
        });
        let pairs: Vec<Pair> = pairs.try_collect().await.unwrap();
        let mut found = Vec::from_iter(
            pairs
                .into_iter()
                .map(|pair| pair.map(|side| side.map(|it| it.path[0]))),
        );
        found.sort_by_key(|it| it[0].or(it[1]));
        let expected =
            (0..=u8::MAX).map(|path| ends.each_ref().map(|it| it.contains(&path).then_some(path)));
        assert_eq!(
            found,
            Vec::from_iter(expected.filter(|it| *it != [None, None]))
        );
        passes.load(Ordering::Relaxed)
    }

    #[tokio::test]
    async fn a_full_join_takes_further_passes_and_returns_each_path_once() {
        for step in [3, 37, 129, 255] {
            let mixed = (0..200_u8).map(|it| it.wrapping_mul(step));
            assert!(passes([(0..220).collect(), mixed.collect()]).await > 1);
        }
    }

    #[tokio::test]
    async fn similar_listings_and_a_missing_tail_take_one_pass() {
        assert_eq!(passes([(0..200).collect(), (2..50).collect()]).await, 1);
    }
}
