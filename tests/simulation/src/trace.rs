//! The output of a run: its events and the logs of the servers, with simulated times.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::time::Duration;

use parking_lot::Mutex;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::layer::{Context, Layer};
use tracing_subscriber::prelude::*;

use crate::check::{LAPSE_MESSAGES, RESET_TARGET};
use crate::kernel;

const DEFAULT_LEVELS: &str = "info,openraft=off";

static COUNTS: Mutex<BTreeMap<&str, u64>> = Mutex::new(BTreeMap::new());
/// Each with the name of its process.
static RESETS: Mutex<Vec<(&str, Duration)>> = Mutex::new(Vec::new());

/// Fills [`RESETS`] from the logs of mounts.
struct ResetRecorder;

impl<S: Subscriber> Layer<S> for ResetRecorder {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if event.metadata().target() != RESET_TARGET {
            return;
        }
        event.record(&mut |_: &Field, value: &dyn fmt::Debug| {
            if LAPSE_MESSAGES.contains(&format!("{value:?}").as_str()) {
                RESETS.lock().push((kernel::process_name(), kernel::now()));
            }
        });
    }
}

/// The times from `since` on at which the OM has demanded a cache reset of a process, or has sent it missed notices.
pub(crate) fn cache_resets(process: &str, since: Duration) -> Vec<Duration> {
    let resets = RESETS.lock();
    let own = resets.iter().filter(|it| it.0 == process && it.1 >= since);
    own.map(|it| it.1).collect()
}

/// Prints the logs that `OZONE_LOGLEVEL` selects, and makes a panic of any thread fail the run.
pub(crate) fn install() {
    let levels = std::env::var("OZONE_LOGLEVEL").unwrap_or_else(|_| DEFAULT_LEVELS.to_owned());
    let levels: Targets = levels.parse().expect("OZONE_LOGLEVEL is valid");
    let prefix: fn(&mut Writer<'_>) -> fmt::Result = |out| {
        let seconds = kernel::now().as_secs_f64();
        write!(out, "{seconds:10.6} {}", kernel::process_name())
    };
    let logs = tracing_subscriber::fmt::layer().with_ansi(false);
    tracing_subscriber::registry()
        .with(logs.with_timer(prefix))
        .with(ResetRecorder)
        .with(levels.with_target(RESET_TARGET, Level::DEBUG))
        .init();
    std::panic::set_hook(Box::new(|panic| {
        println!("{}\nFAILED: {panic}", std::backtrace::Backtrace::capture());
        kernel::exit(1);
    }));
}

/// Prints an event, counts it, and adds it to the digest.
pub(crate) fn event(kind: &'static str, details: impl Display) {
    let line = format!("{:10.6} {kind}: {details}", kernel::now().as_secs_f64());
    line.bytes().for_each(|byte| kernel::record(byte.into()));
    *COUNTS.lock().entry(kind).or_default() += 1;
    println!("{line}");
}

/// Prints the number of events of each kind, the counters of all processes together, and the digest.
pub(crate) fn summarize() {
    for (kind, count) in COUNTS.lock().iter() {
        println!("count {count} {kind}");
    }
    let metrics = ozone_telemetry::metrics_handle()
        .expect("a recorder")
        .render();
    let samples = metrics.lines().filter_map(|line| line.rsplit_once(' '));
    let counters = samples.filter(|(name, _)| name.ends_with("_total") && !name.starts_with('#'));
    for (name, count) in BTreeMap::from_iter(counters) {
        println!("count {count} {name}");
    }
    println!("digest {:016x}", kernel::digest());
}
