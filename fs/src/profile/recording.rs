//! Counts calls for the profiles that are being recorded.

use std::cell::Cell;
use std::collections::HashMap;
use std::hash::Hash;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use ozone_client::timesheet::{Measurement, Timesheet, Waited};
use parking_lot::{Mutex, RwLock};

use crate::host::caller::Caller;
use crate::host::processes::id_and_name;
use crate::profile::{Profile, ProfileLine};

/// The ordinary users that may record at once.
pub(super) const MAX_USERS: usize = 16;
/// Further files and processes count only in the calls: in a profile of all users, and of one.
const MAX_LINES: (usize, usize) = (100_000, 10_000);
const LISTED_LINES: usize = 100;
/// Stands for the kernel, and for the processes that the mount cannot see.
const NO_PROCESS: u32 = 0;

tokio::task_local! {
    /// The bytes that the current call has read and written.
    static BYTES: Cell<(u64, u64)>;
}

/// Records the bytes of the current call, if it is [observed](Sample::observe).
pub(crate) fn note_bytes(read: u64, written: u64) {
    let _ = BYTES.try_with(|it| it.set((read, written)));
}

/// The default has no room for processes and files.
#[derive(Default)]
struct Counts {
    max_lines: usize,
    calls: HashMap<&'static str, ProfileLine>,
    processes: HashMap<u32, ProfileLine>,
    files: HashMap<u64, ProfileLine>,
    /// The process of each thread.
    threads: HashMap<NonZeroU32, u32>,
}

/// The running profiles of a mount, by their only user.
#[derive(Default)]
pub(crate) struct Profiler(RwLock<HashMap<Option<u32>, Arc<Mutex<Counts>>>>);

/// A place in the [`Profiler`], until it is dropped.
pub(super) struct Recording {
    profiler: Arc<Profiler>,
    uid: Option<u32>,
    counts: Arc<Mutex<Counts>>,
    _measurement: Measurement,
}

/// A running call that profiles count.
pub(crate) struct Sample {
    /// Each with the calling process.
    profiles: Vec<(Arc<Mutex<Counts>>, u32)>,
    op: &'static str,
    ino: u64,
    started: Instant,
}

impl Profiler {
    /// Starts to count the calls of `uid`, or all. Returns `None` if there is no place.
    pub(super) fn start(self: &Arc<Self>, uid: Option<u32>) -> Option<Recording> {
        let mut running = self.0.write();
        let is_full = uid.is_some() && running.keys().flatten().count() >= MAX_USERS;
        if is_full || running.contains_key(&uid) {
            return None;
        }
        let counts = running.entry(uid).or_default().clone();
        counts.lock().max_lines = uid.map_or(MAX_LINES.0, |_| MAX_LINES.1);
        Some(Recording {
            profiler: self.clone(),
            uid,
            counts,
            _measurement: Measurement::start(),
        })
    }

    /// Returns `None` if no profile counts the call. Precedes the reply, after which the process may be gone.
    pub(crate) fn sample(&self, caller: &Caller, op: &'static str, ino: u64) -> Option<Sample> {
        let found = [None, Some(caller.uid)].map(|uid| self.0.read().get(&uid).cloned());
        let profiles = Vec::from_iter(found.into_iter().flatten().map(|counts| {
            let process = caller
                .pid
                .and_then(|thread| process_of(&counts, thread, op));
            (counts, process.unwrap_or(NO_PROCESS))
        }));
        (!profiles.is_empty()).then(|| Sample {
            profiles,
            op,
            ino,
            started: Instant::now(),
        })
    }
}

/// Returns the process of `thread`, and names its line.
fn process_of(counts: &Mutex<Counts>, thread: NonZeroU32, op: &str) -> Option<u32> {
    let known = counts.lock().threads.get(&thread).copied();
    // An exec changes the name: the shell opens the file of `cat >file`, and cat closes it.
    if known.is_some() && !matches!(op, "open" | "opendir" | "create" | "flush") {
        return known;
    }
    let (id, name) = id_and_name(thread)?;
    let counts = &mut *counts.lock();
    if counts.threads.len() >= counts.max_lines {
        counts.threads.clear();
    }
    counts.threads.insert(thread, id);
    if let Some(line) = line_of(&mut counts.processes, id, counts.max_lines) {
        line.name = format!("{name}[{id}]");
    }
    Some(id)
}

fn line_of<K: Hash + Eq>(
    lines: &mut HashMap<K, ProfileLine>,
    key: K,
    max: usize,
) -> Option<&mut ProfileLine> {
    match lines.len() < max {
        true => Some(lines.entry(key).or_default()),
        false => lines.get_mut(&key),
    }
}

impl Sample {
    /// Counts the call when `work` ends.
    pub(crate) fn observe(self, work: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        Box::pin(BYTES.scope(Cell::default(), async move {
            let timesheet = Timesheet::default();
            timesheet.scope(work).await;
            self.finish(BYTES.with(Cell::get), timesheet.waited());
        }))
    }

    /// Counts the call, with its bytes.
    pub(crate) fn finish(self, (read, written): (u64, u64), waited: Waited) {
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(0);
        let took = nanos(self.started.elapsed());
        for (counts, process) in self.profiles {
            let counts = &mut *counts.lock();
            let lines = [
                Some(counts.calls.entry(self.op).or_default()),
                line_of(&mut counts.processes, process, counts.max_lines),
                line_of(&mut counts.files, self.ino, counts.max_lines),
            ];
            for line in lines.into_iter().flatten() {
                line.calls += 1;
                line.cache_hits += u64::from(waited == Waited::default());
                line.read_bytes += read;
                line.written_bytes += written;
                line.total_nanos += took;
                line.om_nanos += nanos(waited.om);
                line.datanode_nanos += nanos(waited.datanodes);
                line.max_nanos = line.max_nanos.max(took);
            }
        }
    }
}

impl Recording {
    /// Ends the period. Returns the profile, and the inode numbers of its files, which have no names yet.
    pub(super) fn take(&self) -> (Profile, Vec<u64>) {
        let mut counts = std::mem::take(&mut *self.counts.lock());
        if let Some(line) = counts.processes.get_mut(&NO_PROCESS) {
            line.name = "(kernel or unknown)".to_owned();
        }
        let named = |(op, line): (&str, _)| ProfileLine {
            name: op.to_owned(),
            ..line
        };
        let (inodes, files) = largest(counts.files).unzip();
        let profile = Profile {
            uid: self.uid,
            calls: largest(counts.calls).map(named).collect(),
            processes: largest(counts.processes).map(|(_, line)| line).collect(),
            files,
        };
        (profile, inodes)
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        self.profiler.0.write().remove(&self.uid);
    }
}

fn largest<K>(lines: HashMap<K, ProfileLine>) -> impl Iterator<Item = (K, ProfileLine)> {
    let mut lines = Vec::from_iter(lines.into_iter().filter(|(_, line)| line.calls > 0));
    lines.sort_unstable_by_key(|(_, line)| std::cmp::Reverse(line.total_nanos));
    lines.into_iter().take(LISTED_LINES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_cannot_take_more_than_their_places_or_that_of_root() {
        let profiler = Arc::new(Profiler::default());
        let twice = (1..100).flat_map(|uid| [uid, uid]);
        let mut running = Vec::from_iter(twice.filter_map(|uid| profiler.start(Some(uid))));
        assert!(
            running
                .iter()
                .filter_map(|it| it.uid)
                .eq(1..=MAX_USERS as u32)
        );
        assert!(profiler.start(None).is_some());
        running.pop();
        assert!(profiler.start(Some(100)).is_some());
    }

    #[test]
    fn files_beyond_the_bound_count_only_in_the_calls() {
        let profiler = Arc::new(Profiler::default());
        let recording = profiler.start(Some(7)).unwrap();
        let caller = Caller {
            uid: 7,
            gid: 7,
            pid: None,
            is_guarded: false,
        };
        for ino in 0..20_000 {
            let sample = profiler.sample(&caller, "read", ino).unwrap();
            sample.finish((2, 0), Waited::default());
        }
        assert_eq!(recording.counts.lock().files.len(), MAX_LINES.1);
        assert_eq!(recording.take().0.calls[0].read_bytes, 40_000);
    }
}
