//! Every exception to linearizability that the filesystem is allowed. Each rewrites the history into a weaker one.

use std::time::Duration;

use super::model::{Descriptor, Op, Outcome};
use super::{Event, History, NEVER, Via};

/// A call that takes this long shows that a mount or the OM may have been starved until a lease (1 s) expired.
const LEASE_STALL: Duration = Duration::from_millis(400);
/// The kernel raises the size of a file page by page during a write.
const PAGE: usize = 4096;

/// The events that must be linearizable, sorted by start. A failed one takes effect within its interval, or not at all.
pub(super) fn relax(history: &History) -> Vec<Event> {
    let mut events = history.events.clone();
    for &(mount, since) in &history.killed {
        for event in events
            .iter_mut()
            .filter(|e| e.via == mount && e.end >= since)
        {
            allow_lost_lock(event, since);
        }
    }
    let trouble = first_trouble(&history.events);
    let trouble = trouble.into_iter().chain(history.lease_fault).min();
    for read in events.iter_mut().filter(|e| on_mount(e)) {
        allow_cached_pages(read, &history.events, trouble);
    }
    for event in events.iter_mut().filter(|e| e.failed()) {
        event.end = NEVER;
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

/// The start of the first call on a mount that failed, or took as long as [`LEASE_STALL`].
fn first_trouble(recorded: &[Event]) -> Option<Duration> {
    let troubled = |e: &&Event| on_mount(e) && (e.failed() || e.end - e.start >= LEASE_STALL);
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
    for event in events.iter_mut().filter(witness) {
        event.op = Op::Other("ignored");
    }
}

/// The end of the next successful fsync by the client of a change, on the same mount.
fn synced_at(recorded: &[Event], index: usize) -> Duration {
    let change = &recorded[index];
    let is_sync = |e: &&Event| {
        (e.client, e.via, e.op) == (change.client, change.via, Op::Sync) && !e.failed()
    };
    recorded[index..]
        .iter()
        .find(is_sync)
        .map_or(NEVER, |e| e.end)
}

/// Whether a mount may have lost a change, and until when it may show the change all the same. A change is safe once its
/// client's fsync succeeds, unless the mount has reported an error to any of its programs in between.
fn at_risk_until(recorded: &[Event], index: usize) -> Option<Duration> {
    let change = &recorded[index];
    let until = synced_at(recorded, index);
    let reports = |e: &Event| e.via == change.via && e.failed() && e.overlaps(change.start, until);
    (until == NEVER || recorded.iter().any(reports)).then_some(until)
}

/// A mount that is killed, or cannot store them, loses buffered changes, which its own programs have seen.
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

/// The locks of a mount that was killed at `since` end when the OM learns of that, whenever its programs unlock.
fn allow_lost_lock(event: &mut Event, since: Duration) {
    match event.op {
        Op::Unlock(_) => {
            event.start = event.start.min(since);
            event.outcome = Outcome::Failed("the mount was killed".to_owned());
        }
        Op::ReadByte(key, Descriptor::Locked) => event.op = Op::ReadByte(key, Descriptor::Kept),
        _ => {}
    }
}

/// The kernel serves cached pages without calling its mount. Until a write returns, reads may see the old and the new
/// data in any order. An older descriptor without a lock may also see old pages while a write on its own mount keeps a
/// page locked, and after `trouble`, until the mount has dropped the pages that it had under an expired lease.
fn allow_cached_pages(read: &mut Event, recorded: &[Event], trouble: Option<Duration>) {
    let (key, kept) = match read.op {
        Op::ReadByte(key, descriptor) => (Some(key), descriptor == Descriptor::Kept),
        Op::Read(descriptor) => (None, descriptor == Descriptor::Kept),
        Op::Size => (None, false),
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
/// may end within it, and on an older descriptor before it: the kernel discards a size that an invalidation has overtaken.
/// Each run of its bytes must still have been at its offset at some time during the read.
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
    if read.op == Op::Read(Descriptor::Fresh) && truncations().count() == 0 {
        parts.push(Event {
            op: Op::ReadPart(offset, 1),
            outcome: Outcome::Content(Vec::new()),
            ..*read
        });
    }
    parts
}
