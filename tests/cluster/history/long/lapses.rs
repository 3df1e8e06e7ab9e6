//! Finds the mounts whose leases have lapsed in a round, and checks that they drop their old pages afterwards.

use std::ops::Range;
use std::time::Duration;

use ozone_tests::wait::wait_for;

use crate::check::{Event, LAPSE_MESSAGES, Lapse, NEVER, STALL, Via};
use crate::long::TIMEOUT;
use crate::long::client::Root;
use crate::long::round::{Effect, set_up};
use crate::long::worker::Worker;

/// The cache resets and the missed notices that each mount has logged.
fn count_resets(roots: &[Root]) -> Vec<usize> {
    let count = |log| {
        let log = std::fs::read(log).unwrap();
        let log = String::from_utf8_lossy(&log);
        LAPSE_MESSAGES
            .iter()
            .flat_map(|it| log.matches(*it))
            .count()
    };
    roots
        .iter()
        .map(|root| root.log.as_ref().map_or(0, count))
        .collect()
}

/// Watches the mounts of one round.
pub(crate) struct Lapses {
    roots: Vec<Root>,
    resets_at_start: Vec<usize>,
    resets_at_fault: Vec<usize>,
}

impl Lapses {
    pub(crate) fn watch(roots: &[Root]) -> Self {
        let resets = count_resets(roots);
        Self {
            roots: roots.to_vec(),
            resets_at_start: resets.clone(),
            resets_at_fault: resets,
        }
    }

    pub(crate) fn before_fault(&mut self) {
        self.resets_at_fault = count_resets(&self.roots);
    }

    /// A lapse of the leases covers the few ticks after the outage. [`await_current_pages`] then demands its end.
    pub(crate) fn finish(
        self,
        effect: Effect,
        outage: &Range<Duration>,
        events: &[Event],
    ) -> Vec<Lapse> {
        let shows_overload = |e: &&Event| {
            matches!(e.via, Via::Mount(_))
                && e.is_slow()
                && (e.start + STALL <= outage.start || outage.end <= e.start)
        };
        let mut lapses = Vec::new();
        for (index, resets) in count_resets(&self.roots).into_iter().enumerate() {
            let via = Via::Mount(self.roots[index].mount);
            let is_hit = effect.ends_all_leases || effect.silent == Some(index);
            let without_fault = if is_hit {
                self.resets_at_fault[index]
            } else {
                resets
            };
            let since = match without_fault > self.resets_at_start[index] {
                true => Some(Duration::ZERO),
                false => is_hit.then_some(outage.start),
            };
            lapses.extend(since.map(|since| Lapse {
                via,
                since,
                until: NEVER,
            }));
            lapses.extend(
                events
                    .iter()
                    .filter(shows_overload)
                    .map(|call| Lapse::during(call, via)),
            );
        }
        lapses
    }
}

/// Waits until the descriptor `reader` shows the same bytes as `direct`, unless their mount is dead.
pub(crate) fn await_current_pages(worker: &mut Worker) {
    wait_for(TIMEOUT, || {
        match (worker.call("read reader"), worker.call("read direct")) {
            (Ok(cached), Ok(exact)) if cached != exact => Err(format!(
                "an older descriptor still reads {cached} instead of {exact}"
            )),
            _ => Ok(()),
        }
    });
}

/// A file that one mount has cached, and that another overwrites while the first is silent. No later open or write drops
/// its page, so the missed notice or the cache reset must.
pub(crate) struct Canary {
    reader: Worker,
    writer: Worker,
}

impl Canary {
    pub(crate) fn new(silent: &Root, other: &Root) -> Self {
        let (mut reader, mut writer) = (Worker::start(), Worker::start());
        let dir = set_up(&mut writer, other, &["store file 1 10".to_owned()]);
        reader.enter(&silent.path.join(dir)).unwrap();
        reader.call("open file file RDONLY").unwrap();
        writer.call("open file file WRONLY").unwrap();
        reader.call("read file 0 1").unwrap();
        Self { reader, writer }
    }

    /// Returns when the silent mount shows the change.
    pub(crate) fn overwrite(mut self) {
        for request in ["write_byte file 0 2", "fsync file", "close file"] {
            self.writer.call(request).unwrap();
        }
        wait_for(TIMEOUT, || {
            match self.reader.call("read file 0 1")?.as_str() {
                "2:1" => Ok(()),
                old => Err(format!(
                    "a mount keeps the old page {old} after its silence"
                )),
            }
        });
    }
}
