//! Measures how long some work waits for the OM and for datanodes.
//!
//! Work runs in the [scope](Timesheet::scope) of a timesheet, and code that waits for a server holds a [`Waiting`]. The
//! newest open wait gets the time. Work that waits for another task [follows](Timesheet::follow) that task's timesheet. For
//! example, an fsync follows the sender of batches, which waits for an upload and then for the OM.
//!
//! Without a [`Measurement`] in the process, a wait costs one atomic load.

use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

static MEASUREMENTS: AtomicUsize = AtomicUsize::new(0);

tokio::task_local! {
    static CURRENT: Shared;
}

type Shared = Arc<Mutex<State>>;

/// Turns all timesheets on until it is dropped.
#[derive(Debug)]
pub struct Measurement(());

impl Measurement {
    /// Waits that have begun already are not measured.
    pub fn start() -> Self {
        MEASUREMENTS.fetch_add(1, Ordering::Relaxed);
        Self(())
    }

    /// Whether one exists in this process.
    pub fn is_running() -> bool {
        MEASUREMENTS.load(Ordering::Relaxed) > 0
    }
}

impl Drop for Measurement {
    fn drop(&mut self) {
        MEASUREMENTS.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The time of waits. No moment counts twice.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Waited {
    pub om: Duration,
    pub datanodes: Duration,
}

#[derive(Debug)]
enum Cause {
    Om,
    Datanodes,
    Task(Shared),
}

#[derive(Debug, Default)]
struct State {
    /// With their ids and starts, the newest last.
    open: Vec<(u64, Instant, Cause)>,
    last_id: u64,
    /// The total, and the result of [`Self::meter`], at the last change of `open`.
    settled: (Waited, Waited),
}

impl State {
    /// Returns times that advance with the newest wait.
    fn meter(&self) -> Waited {
        let mut waited = Waited::default();
        match self.open.last() {
            Some((_, since, Cause::Om)) => waited.om = since.elapsed(),
            Some((_, since, Cause::Datanodes)) => waited.datanodes = since.elapsed(),
            Some((_, _, Cause::Task(task))) => waited = task.lock().total(),
            None => {}
        }
        waited
    }

    fn total(&self) -> Waited {
        let ((total, before), now) = (self.settled, self.meter());
        Waited {
            om: total.om + now.om.saturating_sub(before.om),
            datanodes: total.datanodes + now.datanodes.saturating_sub(before.datanodes),
        }
    }

    fn change(&mut self, change: impl FnOnce(&mut Vec<(u64, Instant, Cause)>)) {
        let total = self.total();
        change(&mut self.open);
        self.settled = (total, self.meter());
    }
}

/// The waits of one call, or of some background tasks. Allocates at its first use.
#[derive(Debug, Default)]
pub struct Timesheet(OnceLock<Shared>);

impl Timesheet {
    fn shared(&self) -> &Shared {
        self.0.get_or_init(Shared::default)
    }

    /// Records the waits of `work` here, but not those of the tasks that it spawns.
    pub fn scope<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.shared().clone(), work)
    }

    /// Awaits `result` of this timesheet's tasks. Meanwhile their waits also count for the caller. Two timesheets must not
    /// follow each other, because their locks nest.
    pub async fn follow<F: Future>(&self, result: F) -> F::Output {
        let mut result = pin!(result);
        // A result that is ready is a cache hit, whatever the tasks do.
        if Measurement::is_running()
            && let Poll::Ready(output) = futures::poll!(&mut result)
        {
            return output;
        }
        let _waiting = Waiting::begin(|| Cause::Task(self.shared().clone()));
        result.await
    }

    /// Returns the waits so far.
    pub fn waited(&self) -> Waited {
        self.0.get().map(|it| it.lock().total()).unwrap_or_default()
    }
}

/// Records a wait in the current timesheet until it is dropped.
#[derive(Debug)]
#[must_use = "the wait ends when this is dropped"]
pub struct Waiting(Option<(Shared, u64)>);

impl Waiting {
    /// Begins a wait for the OM.
    pub fn for_om() -> Self {
        Self::begin(|| Cause::Om)
    }

    /// Begins a wait for datanodes.
    pub fn for_datanodes() -> Self {
        Self::begin(|| Cause::Datanodes)
    }

    fn begin(cause: impl FnOnce() -> Cause) -> Self {
        Self(Measurement::is_running().then(cause).and_then(Self::open))
    }

    fn open(cause: Cause) -> Option<(Shared, u64)> {
        let sheet = CURRENT.try_with(Arc::clone).ok()?;
        if matches!(&cause, Cause::Task(task) if Arc::ptr_eq(task, &sheet)) {
            return None;
        }
        let mut state = sheet.lock();
        state.last_id += 1;
        let id = state.last_id;
        state.change(|open| open.push((id, Instant::now(), cause)));
        drop(state);
        Some((sheet, id))
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        if let Some((sheet, id)) = &self.0 {
            sheet.lock().change(|open| open.retain(|it| it.0 != *id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether the time at the OM, and that at datanodes, advance.
    fn advancing(sheet: &Timesheet) -> (bool, bool) {
        let (before, now) = (sheet.waited(), Instant::now());
        while now.elapsed().is_zero() {}
        let after = sheet.waited();
        (after.om > before.om, after.datanodes > before.datanodes)
    }

    #[tokio::test]
    async fn a_follower_gets_the_newest_wait_of_its_task_while_it_follows() {
        let (_on, [task, call]) = (Measurement::start(), <[Timesheet; 2]>::default());
        let _writing = task.scope(async { Waiting::for_datanodes() }).await;
        call.scope(task.follow(async {})).await;
        assert_eq!(call.waited(), Waited::default());
        let mut fsync = Box::pin(call.scope(task.follow(std::future::pending::<()>())));
        assert!(futures::poll!(&mut fsync).is_pending());
        let allocating = task.scope(async { Waiting::for_om() }).await;
        assert_eq!(advancing(&call), (true, false));
        drop(allocating);
        assert_eq!(advancing(&call), (false, true));
        drop(fsync);
        assert_eq!(advancing(&call), (false, false));
        assert!(call.waited().datanodes < task.waited().datanodes);
    }
}
