//! Delays threads and requests at the [points](ozone_common::preemption) in servers and mounts.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::OnceLock;
use std::task::Waker;
use std::time::Duration;

use ozone_common::preemption::Preemptor;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};

use crate::kernel::{self, below, one_in, pick, up_to_ms};
use crate::trace;

/// How long the same operations stay slow.
const PERIOD_MS: u128 = 400;
const BLOCKING_THREADS: usize = 8;

struct Delays {
    end: Duration,
    /// Selects the slow operations.
    salt: u64,
    suspend_one_in: u64,
    /// Until when all requests for an operation stand still, by process and operation.
    stalls: Mutex<BTreeMap<(&'static str, &'static str), Duration>>,
}

/// Returns a runtime whose tasks go on while one of its threads is suspended.
pub(crate) fn runtime() -> Runtime {
    let mut builder = Builder::new_multi_thread();
    builder
        .worker_threads(2)
        .max_blocking_threads(BLOCKING_THREADS);
    builder.enable_time().build().expect("a runtime")
}

/// Preempts threads and requests from now until the time `end`.
pub(crate) fn enable(end: Duration) {
    static DELAYS: OnceLock<Delays> = OnceLock::new();
    ozone_common::preemption::install(DELAYS.get_or_init(|| Delays {
        end,
        salt: below(u64::MAX),
        suspend_one_in: pick(&[100, 500, 3000]),
        stalls: Mutex::default(),
    }));
}

impl Delays {
    /// A race often needs one request to stand still while several others finish. Equal delays for all seldom do that.
    fn is_slow(&self, op: &str) -> bool {
        let (mut hasher, period) = (DefaultHasher::new(), kernel::now().as_millis() / PERIOD_MS);
        (self.salt, period, kernel::process_name(), op).hash(&mut hasher);
        hasher.finish().is_multiple_of(5)
    }

    /// Returns how long a request for `op` stands still, if at all.
    ///
    /// Some delays also hold up the other requests for `op` in the process. For example, one invalidation then overtakes
    /// the replies to two lookups, which independent delays seldom achieve.
    fn draw_delay(&self, op: &'static str) -> Option<Duration> {
        let (key, now) = ((kernel::process_name(), op), kernel::now());
        if now >= self.end {
            return None;
        }
        let stalled_until = self.stalls.lock().get(&key).copied().unwrap_or_default();
        if now < stalled_until {
            return Some(stalled_until - now);
        }
        if !one_in(if self.is_slow(op) { 4 } else { 200 }) {
            return None;
        }
        let delay = up_to_ms(pick(&[5, 20, 60]));
        if one_in(3) {
            self.stalls.lock().insert(key, now + delay);
        }
        Some(delay)
    }
}

impl Preemptor for Delays {
    fn suspend_thread(&self) {
        let is_parallel = |runtime: Handle| runtime.runtime_flavor() == RuntimeFlavor::MultiThread;
        if kernel::now() < self.end
            && one_in(self.suspend_one_in)
            && Handle::try_current().is_ok_and(is_parallel)
        {
            let delay = up_to_ms(pick(&[1, 1, 10, 50]));
            trace::event(
                "suspended thread",
                format_args!("{} for {delay:?}", kernel::process_name()),
            );
            std::thread::sleep(delay);
        }
    }

    fn defers_request(&self, op: &'static str, waker: &Waker) -> bool {
        let Some(delay) = self.draw_delay(op) else {
            return false;
        };
        let waker = waker.clone();
        trace::event(
            "deferred request",
            format_args!("{op} on {} for {delay:?}", kernel::process_name()),
        );
        tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            waker.wake();
        });
        true
    }
}
