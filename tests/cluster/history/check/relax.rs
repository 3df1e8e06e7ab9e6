//! Every exception to linearizability that the filesystem is allowed. Each rewrites the history into a weaker one.

use std::time::Duration;

use super::model::{Descriptor, Op, Outcome};
use super::{Event, History, Lapse, NEVER, STALL, Via};

/// The kernel raises the size of a file page by page during a write.
const PAGE: usize = 4096;
/// A writer reports the size of a file after its recall has lasted this long.
const REPORT_DELAY: Duration = Duration::from_millis(250);

/// A mount queues changes for at most this long after it has lost the OM.
const LEASE: Duration = Duration::from_secs(1);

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
    let lapses = lapses(history);
    for read in events.iter_mut().filter(|e| on_mount(e)) {
        let lapse = start_of_lapse(read, &lapses);
        allow_wrong_size(read, &history.events, lapse.is_some());
        allow_cached_pages(read, &history.events, lapse);
    }
    for event in events.iter_mut().filter(|e| e.failed()) {
        event.end = NEVER;
    }
    allow_lost_changes(&mut events, history);
    allow_late_changes(&mut events, history);
    events.retain(|e| e.op.is_change() || !e.failed() && !matches!(e.op, Op::Sync | Op::Other(_)));
    let mut events: Vec<_> = events.iter().flat_map(|e| split_read(e, &events)).collect();
    events.sort_by_key(|e| e.start);
    events
}

fn on_mount(event: &Event) -> bool {
    matches!(event.via, Via::Mount(_))
}

/// Adds two kinds to the recorded lapses. A dead mount drops no pages. A slow call may keep a page locked, and
/// its mount then acknowledges an invalidation that still waits for that page.
fn lapses(history: &History) -> Vec<Lapse> {
    let dead = history.killed.iter().map(|&(via, since)| Lapse {
        via,
        since,
        until: NEVER,
    });
    let stalled = history.events.iter().filter(|e| e.failed() || e.is_slow());
    let stalled = stalled.map(|call| Lapse::during(call, call.via));
    dead.chain(stalled).chain(history.lapses.clone()).collect()
}

/// The start of the overlapping lapses of its own mount that a read falls into.
fn start_of_lapse(read: &Event, lapses: &[Lapse]) -> Option<Duration> {
    let earliest = |from: Duration| {
        let covers = |it: &&Lapse| it.via == read.via && it.since <= read.end && from <= it.until;
        lapses.iter().filter(covers).map(|it| it.since).min()
    };
    let earlier = |&since: &Duration| earliest(since).filter(|it| *it < since);
    std::iter::successors(earliest(read.start), earlier).last()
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

/// Ignores the sizes that other mounts may have got from the writer, because its data was slow. That takes a call which has
/// waited for the data, and a writer that is still there at the start of the `stat`, which is before `until`.
fn ignore_reported_sizes(
    events: &mut [Event],
    recorded: &[Event],
    change: &Event,
    until: Duration,
) {
    let reports = recorded.iter().filter_map(|call| {
        let at = call.start.max(change.start) + REPORT_DELAY;
        (call.via != change.via && at <= call.end).then_some(at)
    });
    let Some(first) = reports.min().filter(|at| *at <= until) else {
        return;
    };
    for stat in events.iter_mut() {
        if stat.op == Op::Size && on_mount(stat) && stat.overlaps(first, until) {
            stat.op = Op::Other("ignored");
        }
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
fn allow_lost_changes(events: &mut [Event], history: &History) {
    let recorded = &history.events;
    for (index, change) in recorded.iter().enumerate() {
        if !on_mount(change)
            || !change.changes()
            || matches!(change.op, Op::Lock(_) | Op::Unlock(_))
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
        if let Some((_, death)) = history.killed.iter().find(|it| it.0 == change.via) {
            ignore_reported_sizes(events, recorded, change, until.min(*death));
        }
    }
}

/// A mount that returns after its eviction sends the changes that it has queued before its lease ended. Other clients have
/// gone on without them, so they take effect at any time until an fsync confirms them.
fn allow_late_changes(events: &mut [Event], history: &History) {
    for &(mount, since) in &history.returned {
        for (index, change) in history.events.iter().enumerate() {
            let until = synced_at(&history.events, index);
            let is_late = change.via == mount
                && change.changes()
                && !matches!(change.op, Op::Lock(_) | Op::Unlock(_))
                && change.start <= since + LEASE
                && since <= until;
            if is_late {
                events[index].end = events[index].end.max(until);
                ignore_witnesses(events, change, until);
            }
        }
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

/// A cached read ends at the kernel's size, and the kernel discards a new size that a write or an invalidation overtakes.
/// During a change or a lapse, an older descriptor may therefore find an earlier end; [`split_read`] has the case of
/// appends. If the file was truncated, the mount may interrupt the read instead of showing zeros.
fn allow_wrong_size(read: &mut Event, recorded: &[Event], has_lapsed: bool) {
    let resizes = |e: &Event| {
        matches!(e.op, Op::Write(..) | Op::Append(_) | Op::Truncate)
            && e.overlaps(read.start, read.end)
    };
    let is_uncertain = has_lapsed || recorded.iter().any(resizes);
    let was_truncated = || {
        recorded
            .iter()
            .any(|e| e.op == Op::Truncate && e.start <= read.end)
    };
    match (read.op, &read.outcome) {
        (Op::Read(Descriptor::Fresh | Descriptor::Kept), Outcome::Interrupted)
            if is_uncertain && was_truncated() =>
        {
            read.op = Op::Other("interrupted");
        }
        (Op::ReadByte(_, Descriptor::Kept), Outcome::EndOfFile) if is_uncertain => {
            read.start = Duration::ZERO
        }
        (Op::Read(Descriptor::Kept), _) if has_lapsed => read.start = Duration::ZERO,
        _ => {}
    }
}

/// The kernel serves cached pages without calling its mount. Until a write returns, reads may see the old and the new
/// data in any order. An older descriptor without a lock may also see old pages while a write on its own mount keeps a
/// page locked, and during a lapse of that mount the pages from its start, `lapse`.
fn allow_cached_pages(read: &mut Event, recorded: &[Event], lapse: Option<Duration>) {
    let (key, kept) = match read.op {
        Op::ReadByte(key, descriptor) => (Some(key), descriptor == Descriptor::Kept),
        Op::Read(descriptor) => (None, descriptor == Descriptor::Kept),
        Op::Size => (None, false),
        _ => return,
    };
    if kept {
        read.start = read.start.min(lapse.unwrap_or(NEVER));
        let from = read.start.saturating_sub(STALL);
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
    // truncation, a known defect of descriptors that use the page cache (docs/reference/limits.md).
    let local = |e: &Event| e.via == read.via;
    let zeros_allowed = truncations().any(|e| local(e) || read.op == Op::Read(Descriptor::Kept))
        && appends().any(local)
        && read.op != Op::Read(Descriptor::Direct);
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
    if read.op != Op::Read(Descriptor::Kept) && truncations().count() == 0 {
        parts.push(Event {
            op: Op::ReadPart(offset, 1),
            outcome: Outcome::Content(Vec::new()),
            ..*read
        });
    }
    parts
}
