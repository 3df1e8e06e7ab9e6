//! Every exception to linearizability that the filesystem is allowed. Each rewrites the history into a weaker one.

use std::time::Duration;

use super::model::{Descriptor, Key, Op, Outcome, ValueSet};
use super::{Event, History, NEVER, Via};

const LEASE: Duration = Duration::from_secs(1);
/// A call that takes this long shows that a mount or the OM may have been starved until a lease (1 s) expired.
const LEASE_STALL: Duration = Duration::from_millis(400);
/// The same for a session (10 s).
const SESSION_STALL: Duration = Duration::from_secs(4);
/// No mount gets the delegation of a directory this soon after another client has changed it.
const SHARED_FOR: Duration = Duration::from_millis(900);
/// The kernel raises the size of a file page by page during a write.
const PAGE: usize = 4096;

/// The events that must be linearizable, sorted by start. A failed one takes effect within its interval, or not at all.
pub(super) fn relax(history: &History) -> Vec<Event> {
    let mut events = history.events.clone();
    if let Some(since) = first_trouble(&history.events, SESSION_STALL) {
        allow_lost_locks(&mut events, &history.events, since);
    }
    let trouble = first_trouble(&history.events, LEASE_STALL);
    let trouble = trouble.into_iter().chain(history.lease_fault).min();
    for read in events.iter_mut().filter(|e| on_mount(e)) {
        allow_cached_pages(read, &history.events, trouble);
    }
    if let Some(killed) = history.new_term {
        allow_late_writes(&mut events, &history.events, killed);
    }
    for event in events.iter_mut().filter(|e| e.failed()) {
        event.end = NEVER;
    }
    if let Some(since) = trouble {
        allow_late_names(&mut events, &history.events, since);
    }
    allow_lost_changes(&mut events, &history.events);
    events.retain(|e| e.op.is_change() || !e.failed() && !matches!(e.op, Op::Sync | Op::Other(_)));
    let mut events: Vec<_> = events.iter().flat_map(|e| split_read(e, &events)).collect();
    events.sort_by_key(|e| e.start);
    events
}

fn on_mount(event: &Event) -> bool {
    matches!(event.via, Via::Mount(_))
}

/// The start of the first call on a mount that failed, or took as long as `stall`.
fn first_trouble(recorded: &[Event], stall: Duration) -> Option<Duration> {
    let troubled = |e: &&Event| on_mount(e) && (e.failed() || e.end - e.start >= stall);
    recorded.iter().find(troubled).map(|e| e.start)
}

/// Ignores the observations on the mount of a buffered change, which the other clients may not share.
fn ignore_witnesses(events: &mut [Event], change: &Event, until: Duration) {
    let witness = |e: &&mut Event| {
        e.via == change.via
            && e.overlaps(change.start, until)
            && !e.changes()
            && !matches!(e.op, Op::Reread(_))
    };
    events.iter_mut().filter(witness).for_each(ignore);
}

fn ignore(event: &mut Event) {
    event.op = Op::Other("ignored");
}

/// The later events of the same client on the same mount, with their indexes.
fn following(events: &[Event], index: usize) -> impl Iterator<Item = (usize, &Event)> {
    let first = &events[index];
    let later = events.iter().enumerate().skip(index + 1);
    later.filter(move |(_, e)| e.client == first.client && e.via == first.via)
}

/// The end of the next successful fsync by the client of a change.
fn synced_at(recorded: &[Event], index: usize) -> Duration {
    let sync = following(recorded, index).find(|(_, e)| e.op == Op::Sync && !e.failed());
    sync.map_or(NEVER, |(_, e)| e.end)
}

/// Whether a mount may have lost a change, and until when it may show the change all the same. A change is safe once its
/// client's fsync succeeds, unless the mount has reported an error to any of its programs in between.
fn at_risk_until(recorded: &[Event], index: usize) -> Option<Duration> {
    let change = &recorded[index];
    let until = synced_at(recorded, index);
    let reports = |e: &Event| e.via == change.via && e.failed() && e.overlaps(change.start, until);
    (until == NEVER || recorded.iter().any(reports)).then_some(until)
}

/// A mount that is killed or fenced loses buffered changes, which its own programs have seen.
fn allow_lost_changes(events: &mut [Event], recorded: &[Event]) {
    for (index, change) in recorded.iter().enumerate() {
        if !on_mount(change)
            || !change.changes()
            || matches!(change.op, Op::Lock(_) | Op::Unlock(_) | Op::Versioned(_))
        {
            continue;
        }
        let Some(until) = at_risk_until(recorded, index) else {
            continue;
        };
        if !change.failed() {
            events[index].outcome = Outcome::Failed("done, but possibly lost".to_owned());
        }
        ignore_witnesses(events, change, until);
    }
}

/// From `since` on, a lease may have expired. The OM applies a queued change of a name late, even if another client has
/// seen the old state. A late unlink has no effect, and is no loss, if another client has removed the file first.
fn allow_late_names(events: &mut [Event], recorded: &[Event], since: Duration) {
    for (index, change) in recorded.iter().enumerate() {
        let is_name = matches!(
            change.op,
            Op::Put(..)
                | Op::PutIfAbsent(..)
                | Op::Unlink(_)
                | Op::Rename(..)
                | Op::RenameIfAbsent(..)
        );
        if !is_name || !on_mount(change) || change.outcome != Outcome::Done {
            continue;
        }
        let others = || {
            recorded
                .iter()
                .filter(|e| e.via != change.via && e.changes())
        };
        let shares = |e: &Event| {
            e.end < change.start
                && e.start + SHARED_FOR > change.end
                && !e.failed()
                && directories(e.op) & directories(change.op) != 0
        };
        let until = synced_at(recorded, index);
        if until < since || others().any(shares) {
            continue;
        }
        events[index].end = until;
        ignore_witnesses(events, change, until);
        if let Op::Put(key, value) = change.op {
            let later = others().filter(|e| e.start > change.end);
            // Empty files share the value 0.
            let newer = later.fold(ValueSet::default(), |newer, e| match e.op {
                Op::Put(at, new @ 1..)
                | Op::PutIfAbsent(at, new @ 1..)
                | Op::PutIfMatch(at, _, new @ 1..)
                    if at == key =>
                {
                    newer.with(new)
                }
                _ => newer,
            });
            events[index].op = Op::LatePut(key, value, newer);
        }
        if let Op::Unlink(key) = change.op
            && others().any(|e| {
                removes(e.op, key) && e.start <= until && (e.failed() || e.end >= change.start)
            })
        {
            events[index].outcome = Outcome::Failed("done, but possibly overtaken".to_owned());
        }
    }
}

/// The directories whose names `op` changes, as bits. `Key::C` has a directory of its own.
fn directories(op: Op) -> u8 {
    let of = |key| if key == Key::C { 2 } else { 1 };
    match op {
        Op::Put(key, _)
        | Op::PutIfAbsent(key, _)
        | Op::PutIfMatch(key, ..)
        | Op::Unlink(key)
        | Op::Delete(key) => of(key),
        Op::Rename(from, to) | Op::RenameIfAbsent(from, to) => of(from) | of(to),
        _ => 0,
    }
}

/// Whether `op` takes the name `key` from the file that has it.
fn removes(op: Op, key: Key) -> bool {
    match op {
        Op::Unlink(at)
        | Op::Delete(at)
        | Op::Put(at, _)
        | Op::PutIfMatch(at, ..)
        | Op::RenameIfAbsent(at, _) => at == key,
        Op::Rename(from, to) => from == key || to == key,
        _ => false,
    }
}

/// A new leader does not know the delegations of a silent mount. Other clients' changes fence its buffered writes, but their
/// reads do not (docs/adr/0007).
fn allow_late_writes(events: &mut [Event], recorded: &[Event], killed: Duration) {
    let is_write =
        |e: &Event| matches!(e.op, Op::Write(..) | Op::Append(_) | Op::Truncate) && !e.failed();
    for (index, write) in recorded
        .iter()
        .enumerate()
        .filter(|(_, e)| on_mount(e) && is_write(e))
    {
        let synced = synced_at(recorded, index);
        let fences = recorded
            .iter()
            .filter(|e| is_write(e) && e.via != write.via && e.start > write.end);
        let until = fences.map(|e| e.end).fold(synced, Duration::min);

        if until >= killed && write.start <= killed + LEASE + LEASE_STALL {
            events[index].end = until;
            ignore_witnesses(events, write, until);
        }
    }
}

/// From `since` on, a session may have expired. A lock then counts only until the last write under it that was
/// not lost. Any request may be refused, because the locks of a silent mount outlive their programs.
fn allow_lost_locks(events: &mut [Event], recorded: &[Event], since: Duration) {
    for (index, lock) in recorded.iter().enumerate() {
        if !matches!(lock.op, Op::Lock(_)) {
            continue;
        }
        if lock.outcome == Outcome::Refused {
            if lock.end >= since {
                ignore(&mut events[index]);
            }
            continue;
        }
        let (last, unlock) = following(recorded, index)
            .find(|(_, e)| matches!(e.op, Op::Unlock(_)))
            .expect("a client unlocks after each request that was not refused");
        if unlock.end < since {
            continue;
        }
        let proofs = following(recorded, index)
            .filter(|&(at, e)| at < last && e.changes() && at_risk_until(recorded, at).is_none());
        let proven = proofs.last().map(|(_, write)| write.start);
        if proven.is_none() && lock.start >= since {
            ignore(&mut events[index]);
            ignore(&mut events[last]);
        } else {
            events[last].start = proven.unwrap_or(lock.start).max(since.min(unlock.start));
            events[last].outcome = Outcome::Done;
        }
    }
}

/// The kernel serves cached pages without calling its mount. Until a write returns, reads may see the old and the new
/// data in any order. An open descriptor may also see old pages while a write on its own mount keeps a page locked, and
/// after `trouble`, because a stalled mount invalidates no pages.
fn allow_cached_pages(read: &mut Event, recorded: &[Event], trouble: Option<Duration>) {
    let (key, kept) = match read.op {
        Op::ReadByte(key, descriptor) => (Some(key), descriptor == Descriptor::Kept),
        Op::Read(descriptor) => (None, descriptor == Descriptor::Kept),
        Op::Size => (None, true),
        _ => return,
    };
    if kept && trouble.is_some_and(|since| read.end >= since) {
        read.start = Duration::ZERO;
    } else if kept {
        let from = read.start.saturating_sub(LEASE_STALL);
        let locks_page = |e: &&Event| {
            e.via == read.via && matches!(e.op, Op::Write(..)) && e.overlaps(from, read.end)
        };
        read.start = recorded
            .iter()
            .filter(locks_page)
            .map(|e| e.start)
            .fold(read.start, Duration::min);
    }
    let (start, end) = (read.start, read.end);
    let affects = |e: &&Event| match e.op {
        Op::Write(written, _) => key == Some(written),
        op => matches!(op, Op::Append(_) | Op::Truncate),
    };
    for write in recorded
        .iter()
        .filter(affects)
        .filter(|e| e.overlaps(start, end))
    {
        (read.start, read.end) = (read.start.min(write.start), read.end.max(write.end));
    }
}

/// A read concurrent with a truncation may mix pages of several versions, as on ext4. A read concurrent with an append
/// may end early: the kernel discards a size that an invalidation has overtaken. Each run of its bytes must still have
/// been at its offset at some time during the read.
fn split_read(read: &Event, events: &[Event]) -> Vec<Event> {
    let concurrent = || events.iter().filter(|e| e.overlaps(read.start, read.end));
    let truncations = || concurrent().filter(|e| e.op == Op::Truncate);
    let appends = || concurrent().filter(|e| matches!(e.op, Op::Append(_)));
    let partial = |size: usize| size > 0 && size.is_multiple_of(PAGE) && appends().count() > 0;
    let runs = match (read.op, &read.outcome) {
        (Op::Size, Outcome::Size(size)) if partial(*size) => return Vec::new(),
        (Op::Read(_), Outcome::Content(runs))
            if truncations().count() > 0 || on_mount(read) && appends().count() > 0 =>
        {
            runs
        }
        _ => return vec![read.clone()],
    };
    // The kernel takes a page first and the size second. If its own programs truncate and extend the file in between, it
    // copies the zeros at the end of the old page. A local append also restores the size from before another mount's
    // truncation, a known defect of descriptors that use the page cache (docs/reference/status.md).
    let local = |e: &Event| e.via == read.via;
    let zeros_allowed = truncations().any(|e| local(e) || read.op == Op::Read(Descriptor::Kept))
        && appends().any(local);
    let (mut parts, mut offset) = (Vec::new(), 0);
    for &(value, count) in runs {
        if value != 0 || !zeros_allowed {
            parts.push(Event {
                op: Op::ReadPart(offset, count),
                outcome: Outcome::Content(vec![(value, count)]),
                ..*read
            });
        }
        offset += count;
    }
    parts
}
