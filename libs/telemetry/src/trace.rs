//! Sampled traces: the spans of this process, for the console and for export.
//!
//! [`crate::request`] opens the spans. A trace has the id of its request, so logs and traces can be joined.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use ozone_config::{Config, ConfigError};

/// Number of finished spans that the process keeps.
const KEPT_SPANS: usize = 4096;

/// One request in this many is sampled; 0 for none.
static SAMPLE_EVERY: AtomicU64 = AtomicU64::new(0);
/// The number of all finished spans, and the last of them.
static FINISHED: Mutex<(usize, VecDeque<Span>)> = Mutex::new((0, VecDeque::new()));

/// The work of one server or frontend for a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Span {
    pub request_id: String,
    /// 16 hex digits.
    pub id: String,
    /// Empty for the first span of a trace.
    pub parent: String,
    pub service: String,
    pub op: String,
    /// Microseconds since the epoch.
    pub start_us: u64,
    pub duration_us: u64,
}

/// A span that ends when it is dropped.
pub(crate) struct OpenSpan(Span, Instant);

impl OpenSpan {
    pub(crate) fn new(
        request_id: String,
        (id, parent): (&str, &str),
        (service, op): (&str, &str),
    ) -> Self {
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let span = Span {
            request_id,
            id: id.to_owned(),
            parent: parent.to_owned(),
            service: service.to_owned(),
            op: op.to_owned(),
            start_us: micros(now),
            duration_us: 0,
        };
        Self(span, Instant::now())
    }
}

impl Drop for OpenSpan {
    fn drop(&mut self) {
        self.0.duration_us = micros(self.1.elapsed());
        let (count, kept) = &mut *FINISHED.lock();
        if kept.len() == KEPT_SPANS {
            kept.pop_front();
        }
        kept.push_back(self.0.clone());
        *count += 1;
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// Whether to sample the request with this number.
pub(crate) fn is_sampled(number: u64) -> bool {
    number.checked_rem(SAMPLE_EVERY.load(Ordering::Relaxed)) == Some(0)
}

/// Returns the last finished spans of this process, the oldest first.
pub fn recent() -> Vec<Span> {
    FINISHED.lock().1.iter().cloned().collect()
}

/// A reader's position in the finished spans.
#[derive(Debug, Default)]
pub struct Cursor(usize);

impl Cursor {
    /// Returns the spans that have finished since the last call and are still kept, the newest first.
    pub fn advance(&mut self) -> Vec<Span> {
        let (count, kept) = &*FINISHED.lock();
        let new = count - std::mem::replace(&mut self.0, *count);
        kept.iter().rev().take(new).cloned().collect()
    }
}

/// Starts to sample the requests that begin in this process.
pub fn start_sampling(config: &Config) -> Result<(), ConfigError> {
    let share = config.get_fraction("ozone.tracing.sampler")?;
    let every = if share > 0.0 {
        share.recip().round() as u64
    } else {
        0
    };
    SAMPLE_EVERY.store(every, Ordering::Relaxed);
    Ok(())
}
