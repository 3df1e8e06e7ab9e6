//! Hand-written histories: each violation is paired with the closest allowed history.

use std::time::Duration;

use super::model::Descriptor::{Direct, Fresh, Kept, Locked};
use super::model::Key::{A, B};
use super::model::Op::*;
use super::model::Outcome::{self, Content, Done, Exists, Missing, Refused, Value};
use super::model::{self, Op};
use super::{Event, History, Lapse, Verdict, Via};

/// Client, start and end in milliseconds, operation, outcome. Each client has a mount of its own.
type Row = (usize, u64, u64, Op, Outcome);

/// Every client but the `killed` one ends with a successful fsync. `fault` is the time of the kill, or of a lapse of
/// mount 1 that lasts 100 ms.
fn history(rows: &[Row], killed: Option<usize>, fault: Option<u64>) -> History {
    let syncs = (0..20).filter(|client| killed != Some(*client));
    let fault = fault.map(Duration::from_millis);
    let rows = rows
        .iter()
        .cloned()
        .chain(syncs.map(|client| (client, 20_000, 20_001, Sync, Done)));
    let event = |(client, start, end, op, outcome)| Event {
        client,
        via: Via::Mount(client),
        start: Duration::from_millis(start),
        end: Duration::from_millis(end),
        op,
        outcome,
    };
    let mut history = History {
        events: rows.map(event).collect(),
        lapses: Vec::from_iter(fault.map(|since| Lapse {
            via: Via::Mount(1),
            since,
            until: since + Duration::from_millis(100),
        })),
        killed: Vec::from_iter(killed.map(Via::Mount).zip(fault)),
        ..History::default()
    };
    history.events.sort_by_key(|event| event.start);
    history
}

fn passes_with(rows: &[Row], killed: Option<usize>, fault: Option<u64>) -> bool {
    let verdict = history(rows, killed, fault).check();
    assert_ne!(verdict, Verdict::Undecided);
    matches!(verdict, Verdict::Linearizable(_))
}

fn passes(rows: &[Row]) -> bool {
    passes_with(rows, None, None)
}

fn eio() -> Outcome {
    Outcome::Failed("EIO".to_owned())
}

fn lock(owner: usize, exclusive: bool) -> Op {
    Lock(model::Lock {
        owner,
        exclusive,
        first: A,
        last: A,
    })
}

#[test]
fn a_job_is_taken_once() {
    let second = |outcome| {
        passes(&[
            (0, 1, 2, Put(A, 1), Done),
            (0, 3, 6, Rename(A, B), Done),
            (1, 4, 5, Rename(A, B), outcome),
        ])
    };
    assert!(second(Missing));
    assert!(!second(Done));
}

#[test]
fn the_old_state_is_not_seen_after_the_new_one() {
    let read_at = |start| {
        passes(&[
            (0, 1, 9, Put(A, 1), Done),
            (1, 2, 4, PutIfAbsent(A, 2), Exists),
            (2, start, 6, Get(A), Missing),
        ])
    };
    assert!(read_at(3));
    assert!(!read_at(5));
}

#[test]
fn one_conditional_put_wins() {
    let second = |outcome| {
        passes(&[
            (0, 1, 2, Put(A, 1), Done),
            (0, 3, 6, PutIfMatch(A, 1, 2), Done),
            (1, 4, 5, PutIfMatch(A, 1, 3), outcome),
        ])
    };
    assert!(second(Refused));
    assert!(!second(Done));
}

#[test]
fn a_failed_change_takes_effect_at_any_later_time_or_never() {
    let reads = |first, second| {
        passes(&[
            (0, 1, 2, Put(A, 1), eio()),
            (1, 3, 4, Get(A), first),
            (1, 5, 6, Get(A), second),
        ])
    };
    assert!(reads(Missing, Missing));
    assert!(reads(Missing, Value(1)));
    assert!(!reads(Value(1), Missing));
}

#[test]
fn a_change_is_lost_only_before_fsync_and_with_an_error_or_a_kill() {
    let rows = |op, outcome| {
        [
            (0, 1, 2, Put(A, 1), Done),
            (0, 3, 4, Get(A), Value(1)),
            (0, 5, 6, op, outcome),
            (1, 7, 8, Get(A), Missing),
        ]
    };
    assert!(passes(&rows(Sync, eio())));
    assert!(passes_with(&rows(Other("close"), Done), Some(0), Some(6)));
    assert!(!passes_with(&rows(Other("close"), Done), None, Some(6)));
    assert!(!passes_with(&rows(Sync, Done), Some(0), Some(6)));
}

#[test]
fn a_size_is_taken_back_only_if_it_came_from_a_writer_that_then_died() {
    let finds_less = |waited: u64, killed| {
        let rows = [
            (0, 1, 2, Append((1, 10)), Done),
            (2, 3, 3 + waited, Size, Outcome::Size(10)),
            (2, 900, 901, Size, Outcome::Size(0)),
        ];
        passes_with(&rows, killed, Some(500))
    };
    assert!(finds_less(260, Some(0)));
    assert!(!finds_less(100, Some(0)) && !finds_less(260, None));
}

#[test]
fn a_lost_write_does_not_replace_newer_data() {
    let finds = |value| {
        passes(&[
            (0, 1, 2, Put(A, 1), Done),
            (1, 3, 4, Put(A, 2), Done),
            (0, 5, 6, Sync, eio()),
            (1, 7, 8, Get(A), Value(value)),
        ])
    };
    assert!(finds(2));
    assert!(!finds(1));
}

#[test]
fn appends_are_stored_whole_and_once() {
    let finds = |runs| {
        passes(&[
            (0, 1, 4, Append((1, 10)), Done),
            (1, 2, 3, Append((2, 10)), Done),
            (2, 5, 6, Read(Fresh), Content(runs)),
        ])
    };
    assert!(finds(vec![(1, 10), (2, 10)]));
    assert!(finds(vec![(2, 10), (1, 10)]));
    assert!(!finds(vec![(2, 10)]));
    assert!(!finds(vec![(1, 4), (2, 10), (1, 6)]));
    assert!(!finds(vec![(1, 20), (2, 10)]));
}

#[test]
fn a_read_during_a_truncation_may_mix_versions_but_has_no_zeros() {
    let finds = |runs| {
        passes(&[
            (0, 1, 2, Append((1, 5000)), Done),
            (1, 3, 9, Read(Fresh), Content(runs)),
            (0, 4, 5, Truncate, Done),
            (0, 6, 7, Append((2, 6000)), Done),
        ])
    };
    assert!(finds(vec![(1, 4096), (2, 1904)]));
    assert!(!finds(vec![(1, 4096), (0, 904)]));
    assert!(!finds(vec![(1, 6000)]));
}

#[test]
fn a_reader_excludes_a_writer_and_no_other_reader() {
    let second = |exclusive, outcome| {
        passes(&[
            (0, 1, 2, lock(0, false), Done),
            (1, 3, 4, lock(1, exclusive), outcome),
            (0, 5, 6, Unlock(0), Done),
            (1, 5, 6, Unlock(1), Done),
        ])
    };
    assert!(second(false, Done) && second(true, Refused));
    assert!(!second(true, Done) && !second(false, Refused));
}

#[test]
fn a_lock_ends_with_its_mount_and_outlasts_a_pause() {
    let taken_at = |start, killed| {
        let rows = [
            (0, 1, 2, lock(0, true), Done),
            (1, start, start + 1, lock(1, true), Done),
            (1, start + 2, start + 3, Unlock(1), Done),
            (0, 10, 19_000, Get(B), Missing),
            (0, 19_001, 19_002, Unlock(0), Done),
        ];
        passes_with(&rows, killed, Some(10))
    };
    assert!(taken_at(15_000, Some(0)));
    assert!(!taken_at(3, Some(0)) && !taken_at(15_000, None));
}

#[test]
fn a_read_after_an_open_has_all_earlier_appends() {
    let finds = |runs| {
        passes(&[
            (0, 1, 2, Append((1, 10)), Done),
            (0, 3, 6, Append((2, 5000)), Done),
            (1, 4, 5, Read(Fresh), Content(runs)),
        ])
    };
    assert!(finds(vec![(1, 10)]) && finds(vec![(1, 10), (2, 4086)]));
    assert!(!finds(vec![]) && !finds(vec![(1, 5)]));
}

#[test]
fn a_search_that_reaches_its_bound_is_undecided() {
    let mut rows: Vec<_> = (1..15)
        .map(|n| (usize::from(n), 1, 2, Append((n, 1)), Done))
        .collect();
    rows.push((0, 3, 4, Size, Outcome::Size(99)));
    assert_eq!(history(&rows, None, None).check(), Verdict::Undecided);
}

#[test]
fn only_an_older_descriptor_without_a_lock_reads_old_data_after_a_fault() {
    let stale = |descriptor, fault| {
        let rows = [
            (0, 1, 2, Write(A, 1), Done),
            (0, 4, 5, Write(A, 2), Done),
            (1, 6, 7, ReadByte(A, descriptor), Value(1)),
        ];
        passes_with(&rows, None, fault)
    };
    assert!(stale(Kept, Some(3)) && !stale(Direct, Some(3)));
    assert!(!stale(Kept, None) && !stale(Fresh, Some(3)) && !stale(Locked, Some(3)));
}

#[test]
fn a_pause_delays_no_change() {
    for (change, read, old, new) in [
        (PutIfAbsent(B, 0), Get(B), Missing, Value(0)),
        (PutIfAbsent(B, 0), PutIfAbsent(B, 0), Done, Exists),
        (Unlink(A), Get(A), Value(1), Missing),
        (Write(A, 2), ReadByte(A, Fresh), Value(1), Value(2)),
        (Append((2, 10)), Size, Outcome::Size(0), Outcome::Size(10)),
    ] {
        let finds = |outcome| {
            let rows = [
                (1, 1, 2, Put(A, 1), Done),
                (0, 2000, 2001, change, Done),
                (1, 3000, 19_000, read, outcome),
            ];
            passes_with(&rows, None, Some(2500))
        };
        assert!(finds(new) && !finds(old), "{change:?}");
    }
}

#[test]
fn a_lapse_excuses_only_its_own_mount_and_its_own_time() {
    let finds = |mount, at, value| {
        let rows = [
            (0, 1, 2, Write(A, 1), Done),
            (0, 3, 4, Write(A, 2), Done),
            (0, 11, 12, Write(A, 3), Done),
            (mount, at, at + 1, ReadByte(A, Kept), Value(value)),
        ];
        passes_with(&rows, None, Some(10))
    };
    assert!(finds(1, 50, 2));
    assert!(!finds(2, 50, 2) && !finds(1, 200, 2) && !finds(1, 50, 1));
}

#[test]
fn a_slow_call_excuses_old_pages_on_its_mount_until_soon_after_its_end() {
    let stale = |mount, at| {
        passes(&[
            (0, 1, 2, Write(A, 1), Done),
            (1, 3, 3000, ReadByte(B, Kept), Missing),
            (0, 4, 2500, Write(A, 2), Done),
            (mount, at, at + 1, ReadByte(A, Kept), Value(1)),
        ])
    };
    assert!(stale(1, 3100));
    assert!(!stale(2, 3100) && !stale(1, 5000));
}

#[test]
fn a_false_end_or_an_interruption_needs_a_concurrent_change_or_a_lapse() {
    let append = Append((2, 10));
    for (first, second, read, outcome) in [
        (
            Write(A, 1),
            Write(B, 2),
            ReadByte(A, Kept),
            Outcome::EndOfFile,
        ),
        (Append((1, 10)), append, Read(Kept), Content(vec![])),
        (Truncate, append, Read(Fresh), Outcome::Interrupted),
    ] {
        let read_at = |at, fault| {
            let rows = [
                (0, 1, 2, first, Done),
                (0, 3, 6, second, Done),
                (1, at, at + 1, read, outcome.clone()),
            ];
            passes_with(&rows, None, fault)
        };
        assert!(read_at(4, None) && read_at(8, Some(7)), "{read:?}");
        assert!(!read_at(8, None) && !read_at(200, Some(7)), "{read:?}");
    }
}

#[test]
fn a_kill_explains_only_later_errors_of_its_victim() {
    let is_explained = |mount, at| {
        let history = history(&[(mount, at, at + 1, Sync, eio())], Some(0), Some(5));
        history.error_of_survivor().is_none()
    };
    assert!(is_explained(0, 6));
    assert!(!is_explained(1, 6) && !is_explained(0, 1));
}
