//! Exports the sampled spans of this process in OpenTelemetry's protocol (OTLP/HTTP with JSON).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures::future::join_all;
use opentelemetry::trace::{
    SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceId, TraceState,
};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_otlp::{
    OTEL_EXPORTER_OTLP_ENDPOINT, Protocol, RetryPolicy, WithExportConfig, WithHttpConfig,
};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{SpanData, SpanEvents, SpanExporter, SpanLinks};
use ozone_common::supervisor;
use ozone_config::{Config, ConfigError};
use ozone_telemetry::trace::{self, Cursor, Span};
use tokio::sync::Mutex;
use uuid::Uuid;

const EXPORT_INTERVAL: Duration = Duration::from_millis(500);
const EXPORT_TIMEOUT: Duration = Duration::from_secs(2);
const ENDPOINT_KEY: &str = "ozone.tracing.endpoint";

/// Starts to sample the requests that begin in this process. Returns the exporter if tracing is enabled.
pub(crate) fn start(config: &Config) -> Result<Option<Arc<Exporter>>, ConfigError> {
    trace::start_sampling(config)?;
    if !config.get_bool("ozone.tracing.enabled")? {
        return Ok(None);
    }
    let standard = std::env::var(OTEL_EXPORTER_OTLP_ENDPOINT).ok();
    let endpoint = match standard.filter(|_| !config.is_set(ENDPOINT_KEY)) {
        Some(endpoint) => endpoint,
        None => config.get_str(ENDPOINT_KEY)?.to_owned(),
    };
    let exporter = Arc::new(Exporter {
        url: format!("{}/v1/traces", endpoint.trim_end_matches('/')),
        progress: Mutex::default(),
    });
    let periodic = exporter.clone();
    supervisor::spawn("span-export", async move {
        loop {
            tokio::time::sleep(EXPORT_INTERVAL).await;
            periodic.flush().await;
        }
    });
    Ok(Some(exporter))
}

/// Sends finished spans to a collector. Spans that it does not take are lost: no request waits for it.
pub(crate) struct Exporter {
    url: String,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    sent: Cursor,
    is_failing: bool,
}

impl Exporter {
    /// Sends the spans that have finished since the last call.
    pub(crate) async fn flush(&self) {
        let mut progress = self.progress.lock().await;
        let mut by_service = BTreeMap::<_, Vec<_>>::new();
        for span in progress.sent.advance() {
            let service = format!("ozone-{}", span.service);
            by_service.entry(service).or_default().push(span_data(span));
        }
        if by_service.is_empty() {
            return;
        }
        let exports = by_service
            .into_iter()
            .map(|(service, spans)| self.export(service, spans));
        let failure = join_all(exports).await.into_iter().find_map(Result::err);
        if let Some(error) = &failure
            && !progress.is_failing
        {
            tracing::warn!(%error, url = self.url, "cannot export traces: {ENDPOINT_KEY} must name a receiver of OTLP over HTTP");
        }
        progress.is_failing = failure.is_some();
    }

    /// The library's exporter has one service name, but `ozone up` runs several services.
    async fn export(&self, service: String, spans: Vec<SpanData>) -> anyhow::Result<()> {
        let mut exporter = opentelemetry_otlp::SpanExporter::builder()
            .with_http()
            .with_protocol(Protocol::HttpJson)
            .with_endpoint(&self.url)
            .with_timeout(EXPORT_TIMEOUT)
            // Retries would delay the exit of a command while the collector is down.
            .with_retry_policy(RetryPolicy::disabled())
            .build()?;
        exporter.set_resource(&Resource::builder_empty().with_service_name(service).build());
        Ok(exporter.export(spans).await?)
    }
}

fn span_data(span: Span) -> SpanData {
    let trace = Uuid::new_v5(&Uuid::NAMESPACE_OID, span.request_id.as_bytes());
    let span_id = |hex| SpanId::from_hex(hex).unwrap_or(SpanId::INVALID);
    let has_parent = !span.parent.is_empty();
    let start_time = UNIX_EPOCH + Duration::from_micros(span.start_us);
    SpanData {
        span_context: SpanContext::new(
            TraceId::from_bytes(trace.into_bytes()),
            span_id(&span.id),
            TraceFlags::SAMPLED,
            false,
            TraceState::NONE,
        ),
        parent_span_id: span_id(&span.parent),
        parent_span_is_remote: has_parent,
        span_kind: if has_parent {
            SpanKind::Server
        } else {
            SpanKind::Internal
        },
        name: span.op.into(),
        start_time,
        end_time: start_time + Duration::from_micros(span.duration_us),
        attributes: vec![KeyValue::new("ozone.request_id", span.request_id)],
        dropped_attributes_count: 0,
        events: SpanEvents::default(),
        links: SpanLinks::default(),
        status: Status::Unset,
        instrumentation_scope: InstrumentationScope::builder("ozone").build(),
    }
}
