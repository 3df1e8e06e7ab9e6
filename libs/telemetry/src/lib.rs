//! The logs, metrics, traces and audit log of a process.
//!
//! Logs go through `tracing`, as text for people or as JSON lines for machines. Metrics go through
//! the `metrics` macros to one recorder, which `/prom` prints (see the crate `ozone-http`).

pub mod audit;
pub mod metric;
pub mod request;
pub mod rotating_file;
pub mod trace;

use std::fmt;
use std::fs::OpenOptions;
use std::path::PathBuf;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use tracing::{Event, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::writer::BoxMakeWriter;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use crate::metric::{COUNT_BOUNDS, LATENCY_BOUNDS, process_page};
use crate::rotating_file::RotatingFile;
use ozone_common::supervisor;

/// The size at which a log file is rotated, and the number of files that are kept.
const LOG_FILE_BYTES: u64 = 16 << 20;
const LOG_FILE_COUNT: u64 = 4;

/// The environment variable that sets the log level (`INFO`), or levels per module
/// (`info,ozone_om=debug`).
pub const LOG_LEVEL_ENV: &str = "OZONE_LOGLEVEL";

/// The default log filter. It silences noisy dependencies:
///
/// - openraft logs every vote and every attempt to reach a dead member, and logs errors during a clean shutdown. The
///   servers log the events that matter to operators themselves.
/// - fuser warns when it unmounts a filesystem that is already unmounted.
/// - s3s logs every rejected request as an error.
/// - foyer logs every unreadable page. The mount counts them.
pub const DEFAULT_LEVEL: &str =
    "info,openraft=error,openraft::raft=off,fuser::mnt=error,s3s=off,foyer=off";

/// The content type of Prometheus' text format.
pub const METRICS_TYPE: &str = "text/plain; version=0.0.4";

const UPKEEP_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Where and how to log.
#[derive(Debug, Clone, Default)]
pub struct LogOptions {
    pub format: LogFormat,
    /// File to append to and rotate; `None` for standard error.
    pub file: Option<PathBuf>,
    /// Used if the environment sets no level. Defaults to [`DEFAULT_LEVEL`].
    pub level: Option<String>,
}

/// Why telemetry could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// The log file cannot be opened.
    #[error("cannot open log file {}: {source}", path.display())]
    LogFile {
        path: PathBuf,
        source: std::io::Error,
    },
    /// The log level is invalid.
    #[error("bad log level {level:?}: expected error, warn, info, debug or trace: {reason}")]
    Level { level: String, reason: String },
    /// A global logger or metrics recorder is already installed.
    #[error("{what} is already set up in this process")]
    AlreadySet {
        /// `logging` or `metrics`.
        what: &'static str,
    },
}

/// Starts logging, once per process.
pub fn init_logging(options: &LogOptions) -> Result<(), TelemetryError> {
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter(options)?)
        .with_writer(writer(options)?)
        .with_ansi(false);
    let (format, text) = (options.format, tracing_subscriber::fmt::format());
    let done = match format {
        LogFormat::Text => builder
            .event_format(WithRequest(text.with_ansi(false), format))
            .try_init(),
        LogFormat::Json => {
            let json = text.json().flatten_event(true).with_current_span(false);
            builder
                .json()
                .event_format(WithRequest(json, format))
                .try_init()
        }
    };
    done.map_err(|_| TelemetryError::AlreadySet { what: "logging" })
}

/// Adds the [request](crate::request) of the current task to each line. A span would cost each request that logs nothing.
struct WithRequest<F>(F, LogFormat);

impl<S, N, F> FormatEvent<S, N> for WithRequest<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let Some((op, request_id)) = request::current() else {
            return self.0.format_event(context, writer, event);
        };
        let mut line = String::new();
        self.0
            .format_event(context, Writer::new(&mut line), event)?;
        let line = line.trim_end();
        match self.1 {
            LogFormat::Text => writeln!(writer, "{line} op={op:?} request_id={request_id:?}"),
            LogFormat::Json => {
                let span =
                    serde_json::json!({"name": "request", "op": op, "request_id": request_id});
                writeln!(
                    writer,
                    "{},\"span\":{span}}}",
                    line.strip_suffix('}').unwrap_or(line)
                )
            }
        }
    }
}

/// Returns the handle to this process's metrics. The first call installs the recorder.
pub fn metrics_handle() -> Result<&'static PrometheusHandle, TelemetryError> {
    static HANDLE: OnceLock<Option<PrometheusHandle>> = OnceLock::new();
    HANDLE
        .get_or_init(|| {
            let times = Matcher::Suffix("_seconds".to_owned());
            let builder = PrometheusBuilder::new().set_buckets(&COUNT_BOUNDS).ok()?;
            let builder = builder
                .set_buckets_for_metric(times, &LATENCY_BOUNDS)
                .ok()?;
            let recorder = builder.build_recorder();
            let handle = recorder.handle();
            metrics::set_global_recorder(recorder).ok()?;
            start_upkeep(handle.clone());
            crate::metric::describe();
            Some(handle)
        })
        .as_ref()
        .ok_or(TelemetryError::AlreadySet { what: "metrics" })
}

/// The recorder buffers every latency sample until upkeep runs, so a server that is never scraped would grow without
/// bound.
fn start_upkeep(handle: PrometheusHandle) {
    let upkeep = move || {
        loop {
            std::thread::sleep(UPKEEP_INTERVAL);
            handle.run_upkeep();
        }
    };
    if let Err(error) = supervisor::spawn_thread("metrics-upkeep", upkeep) {
        tracing::warn!(%error, "cannot start the metrics thread: scrape /prom to bound memory use");
    }
}

/// Renders the metrics of this process in the format [`METRICS_TYPE`].
pub async fn render_metrics() -> String {
    let render = || {
        let recorded = metrics_handle().map(PrometheusHandle::render);
        format!("{}{}", recorded.unwrap_or_default(), process_page())
    };
    // It fails only while the runtime shuts down.
    tokio::task::spawn_blocking(render)
        .await
        .unwrap_or_default()
}

fn filter(options: &LogOptions) -> Result<EnvFilter, TelemetryError> {
    let from_env = std::env::var(LOG_LEVEL_ENV).ok().filter(|v| !v.is_empty());
    let level = from_env.or_else(|| options.level.clone());
    let level = level.unwrap_or_else(|| DEFAULT_LEVEL.to_owned());
    EnvFilter::try_new(level.to_lowercase()).map_err(|error| TelemetryError::Level {
        level,
        reason: error.to_string(),
    })
}

fn writer(options: &LogOptions) -> Result<BoxMakeWriter, TelemetryError> {
    let Some(path) = &options.file else {
        return Ok(BoxMakeWriter::new(std::io::stderr));
    };
    let opened = OpenOptions::new().create(true).append(true).open(path);
    opened.map_err(|source| TelemetryError::LogFile {
        path: path.clone(),
        source,
    })?;
    let file = RotatingFile::new(path.clone(), LOG_FILE_BYTES, LOG_FILE_COUNT);
    Ok(BoxMakeWriter::new(Mutex::new(file)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn json_lines_in_a_file_carry_the_request_id() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("om.log");
        let options = LogOptions {
            format: LogFormat::Json,
            file: Some(path.clone()),
            level: None,
        };
        init_logging(&options).unwrap();
        request::proceed(("om", "CreateKey"), Some("r-17"), async {
            tracing::warn!("slow")
        })
        .await;
        let text = std::fs::read_to_string(&path).unwrap();
        let line: serde_json::Value = serde_json::from_str(text.trim()).unwrap();
        assert_eq!(line["message"], "slow");
        assert_eq!(line["span"]["request_id"], "r-17");
        assert!(init_logging(&options).is_err());
    }

    #[test]
    fn a_full_log_file_is_rotated() {
        use std::io::Write;

        use tracing_subscriber::fmt::MakeWriter;

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("om.log");
        std::fs::File::create(&path)
            .unwrap()
            .set_len(LOG_FILE_BYTES)
            .unwrap();
        let options = LogOptions {
            format: LogFormat::Text,
            file: Some(path.clone()),
            level: None,
        };
        writer(&options)
            .unwrap()
            .make_writer()
            .write_all(b"new")
            .unwrap();
        assert_eq!(std::fs::metadata(path).unwrap().len(), 3);
        assert!(dir.path().join("om.log.1").exists());
    }

    #[test]
    fn bad_levels_and_files_are_refused() {
        let level = LogOptions {
            level: Some("info,=".to_owned()),
            ..LogOptions::default()
        };
        assert!(filter(&level).is_err());
        let file = LogOptions {
            file: Some("/no/such/dir/log".into()),
            ..LogOptions::default()
        };
        assert!(matches!(writer(&file), Err(TelemetryError::LogFile { .. })));
    }

    #[tokio::test]
    async fn counters_histograms_and_the_process_are_rendered() {
        metrics_handle().unwrap();
        metrics::counter!("telemetry_test_total", "op" => "x").increment(3);
        metrics::histogram!("telemetry_test_seconds").record(0.002);
        let text = render_metrics().await;
        assert!(
            text.contains("telemetry_test_seconds_bucket{le=\"0.0025\"} 1"),
            "{text}"
        );
        assert!(text.contains("\nprocess_open_fds "), "{text}");
        assert!(text.contains("telemetry_test_total{op=\"x\"} 3"), "{text}");
    }
}
