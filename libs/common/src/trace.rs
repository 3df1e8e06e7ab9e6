//! Sampled traces: the spans of this process, and their export in OpenTelemetry's protocol (OTLP/HTTP with JSON).
//!
//! [`crate::request`] opens the spans. A trace has the id of its request, so logs and traces can be joined.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::config::{Config, ConfigError};
use crate::http;

/// Number of finished spans that the process keeps.
const KEPT_SPANS: usize = 4096;
const EXPORT_INTERVAL: Duration = Duration::from_millis(500);
const EXPORT_TIMEOUT: Duration = Duration::from_secs(2);
const ENDPOINT_KEY: &str = "ozone.tracing.endpoint";
/// `SpanKind` of OTLP.
const INTERNAL: u8 = 1;
const SERVER: u8 = 2;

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

/// Starts to sample the requests that begin in this process. Returns the exporter if tracing is enabled.
pub fn start(config: &Config) -> Result<Option<Arc<Exporter>>, ConfigError> {
    let share = config.get_fraction("ozone.tracing.sampler")?;
    let every = if share > 0.0 {
        share.recip().round() as u64
    } else {
        0
    };
    SAMPLE_EVERY.store(every, Ordering::Relaxed);
    if !config.get_bool("ozone.tracing.enabled")? {
        return Ok(None);
    }
    let standard = std::env::var("OTEL_EXPORTER_OTLP_ENDPOINT").ok();
    let endpoint = match standard.filter(|_| !config.is_set(ENDPOINT_KEY)) {
        Some(endpoint) => endpoint,
        None => config.get_str(ENDPOINT_KEY)?.to_owned(),
    };
    let exporter = Arc::new(Exporter {
        url: format!("{}/v1/traces", endpoint.trim_end_matches('/')),
        progress: tokio::sync::Mutex::default(),
    });
    let periodic = exporter.clone();
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(EXPORT_INTERVAL).await;
            periodic.flush().await;
        }
    });
    Ok(Some(exporter))
}

/// Sends finished spans to a collector. Spans that it does not take are lost: no request waits for it.
pub struct Exporter {
    url: String,
    /// The number of spans that were sent, and whether the last attempt failed.
    progress: tokio::sync::Mutex<(usize, bool)>,
}

impl Exporter {
    /// Sends the spans that have finished since the last call.
    pub async fn flush(&self) {
        let (sent, failed) = &mut *self.progress.lock().await;
        let spans: Vec<_> = {
            let (count, kept) = &*FINISHED.lock();
            let new = count - std::mem::replace(sent, *count);
            kept.iter().rev().take(new).cloned().collect()
        };
        if spans.is_empty() {
            return;
        }
        let outcome = http::fetch(&self.url, Some(otlp(&spans).to_string()), EXPORT_TIMEOUT).await;
        if let (Err(error), false) = (&outcome, *failed) {
            tracing::warn!(%error, "cannot export traces: {ENDPOINT_KEY} must name a receiver of OTLP over HTTP");
        }
        *failed = outcome.is_err();
    }
}

/// Builds an `ExportTraceServiceRequest`. OTLP's JSON has ids in hex, and 64-bit numbers as text.
fn otlp(spans: &[Span]) -> Value {
    let attribute =
        |key: &str, value: &str| json!({ "key": key, "value": { "stringValue": value } });
    let nanos = |micros: u64| format!("{micros}000");
    let resource = |span: &Span| {
        let trace = Uuid::new_v5(&Uuid::NAMESPACE_OID, span.request_id.as_bytes());
        let encoded = json!({
            "traceId": trace.simple().to_string(),
            "spanId": span.id,
            "parentSpanId": span.parent,
            "name": span.op,
            "kind": if span.parent.is_empty() { INTERNAL } else { SERVER },
            "startTimeUnixNano": nanos(span.start_us),
            "endTimeUnixNano": nanos(span.start_us + span.duration_us),
            "attributes": [attribute("ozone.request_id", &span.request_id)],
        });
        json!({
            "resource": { "attributes": [attribute("service.name", &format!("ozone-{}", span.service))] },
            "scopeSpans": [{ "scope": { "name": "ozone" }, "spans": [encoded] }],
        })
    };
    json!({ "resourceSpans": spans.iter().map(resource).collect::<Vec<_>>() })
}
