//! Selects the entries of a queue of freed data that no backup holds back. All indexes are log indexes.

use std::ops::Range;

use ozone_kv::{KeyCodec, Keys, Table, ValueCodec};

use crate::error::Result;
use crate::state::content::block_usage;
use crate::store::rows::Rows;

/// A scan ends after this many waiting deletions. The later ones wait for the same backup.
const MAX_SKIPPED: usize = 20_000;

/// The leader's knowledge of the backups.
#[derive(Debug, Clone, Copy, Default)]
pub struct Horizon {
    /// The sources of moves up to this index may be freed.
    pub moves: u64,
    /// Data that has died up to this index may be freed.
    pub deletions: u64,
    /// The index at which the leader last asked the OMs for their backups.
    pub asked: u64,
    /// No backup had a change from this index on, at that time.
    pub unseen: u64,
}

/// The history of an entry, as in `FreedBlockRow`.
pub(in crate::workers) struct Freed {
    pub(in crate::workers) time_ms: i64,
    pub(in crate::workers) moved: u64,
    pub(in crate::workers) life: Range<u64>,
}

/// The entries of a queue of freed data that may go to SCM.
pub struct Due<K, V> {
    pub entries: Vec<(K, V)>,
    /// The log index of the last move out of their blocks, or 0.
    pub moved: u64,
    /// The last move that needs a backup of this tenure, also among the entries that await one, or 0.
    pub wanted: u64,
    /// The last death of those entries that some backup may need, or 0.
    pub deleted: u64,
    /// Whether a deletion waits for a newer backup.
    pub awaits_backup: bool,
    /// Whether a deletion waits because it follows [`Horizon::asked`].
    pub awaits_answer: bool,
}

/// Returns the oldest `limit` entries that were not freed at a `recent` time, and that `horizon` lets pass.
pub(in crate::workers) fn due<K: KeyCodec, V: ValueCodec>(
    rows: &impl Rows,
    queue: Table<K, V>,
    (recent, horizon, limit): (Range<i64>, Horizon, usize),
    describe: impl Fn(&K, &V) -> Freed,
) -> Result<Due<K, V>> {
    let mut due = Due {
        entries: Vec::new(),
        moved: 0,
        wanted: 0,
        deleted: 0,
        awaits_backup: false,
        awaits_answer: false,
    };
    // A source was freed only after a backup with its move. That backup has all earlier moves, whichever tenure took it.
    let freed_move = block_usage::totals(rows)?.freed_move;
    let (mut keys, mut skipped) = (Keys::all(), 0);
    loop {
        let page = queue.scan(rows, &keys, limit)?;
        let Some((last, _)) = page.last() else {
            return Ok(due);
        };
        keys.advance(last);
        for (key, row) in page {
            let Freed {
                time_ms,
                moved,
                life,
            } = describe(&key, &row);
            if recent.contains(&time_ms) || due.entries.len() == limit || skipped == MAX_SKIPPED {
                return Ok(due);
            }
            if moved > freed_move {
                due.wanted = due.wanted.max(moved);
                if moved > horizon.moves {
                    continue;
                }
            }
            let is_answered = life.end <= horizon.asked;
            let is_in_no_backup = is_answered && life.start >= horizon.unseen;
            if !is_in_no_backup {
                if life.end > horizon.deletions {
                    due.awaits_backup |= is_answered;
                    due.awaits_answer |= !is_answered;
                    skipped += 1;
                    continue;
                }
                due.deleted = due.deleted.max(life.end);
            }
            due.moved = due.moved.max(moved);
            due.entries.push((key, row));
        }
    }
}
