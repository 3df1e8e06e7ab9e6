//! The audit log of a server: one line for each request, in rotated files (docs/operations/security.md).
//!
//! A thread writes the lines, so a slow or full disk delays no request. Lines that do not fit into its queue are lost, and
//! the next line that is written says how many.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use parking_lot::Mutex;
use serde_json::{Value, json};
use time::OffsetDateTime;

use crate::metric;
use crate::rotating_file::RotatingFile;
use ozone_common::supervisor;
use ozone_config::{Config, ConfigError};

const DIR_KEY: &str = "ozone.audit.dir";
/// Lines that wait for the disk.
const QUEUE_LINES: usize = 16_384;
/// Lines in one write.
const BATCH_LINES: usize = 256;
/// Characters of one value that a client has chosen.
const MAX_CHARS: usize = 1024;
/// Lines for failed requests without a user in each [`ANONYMOUS_PERIOD`], if the log limits them.
const ANONYMOUS_LINES: u64 = 100;
const ANONYMOUS_PERIOD: time::Duration = time::Duration::HOUR;

/// Why the audit log could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum AuditError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("cannot open the audit log {}: {source}: check {DIR_KEY}", path.display())]
    File { path: PathBuf, source: io::Error },
}

/// One request.
#[derive(Debug, Clone, Default)]
pub struct Event {
    pub user: String,
    pub ip: Option<IpAddr>,
    /// In upper snake case.
    pub op: String,
    /// A JSON object, whose strings have passed [`shortened`].
    pub params: Value,
    /// The reason if the request failed.
    pub failure: Option<String>,
}

/// Cuts a value to the length that a line may have.
pub fn shortened(text: &str) -> String {
    text.chars().take(MAX_CHARS).collect()
}

#[derive(Debug, Clone, Copy)]
struct Format {
    /// Apache Ozone's name of the log, such as `OMAudit`.
    logger: &'static str,
    json: bool,
}

impl Format {
    fn line(self, event: &Event, now: OffsetDateTime) -> String {
        let (Self { logger, .. }, Event { op, params, .. }) = (self, event);
        let ((hour, minute, second, ms), date) = (now.to_hms_milli(), now.date());
        let (user, failure) = (
            shortened(&event.user),
            event.failure.as_deref().map(shortened),
        );
        let (level, ret) = if failure.is_some() {
            ("ERROR", "FAILURE")
        } else {
            ("INFO ", "SUCCESS")
        };
        if self.json {
            let time = format!("{date}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z");
            let line = json!({
                "time": time, "logger": logger, "user": user, "ip": event.ip, "op": op, "params": params, "ret": ret,
                "error": failure,
            });
            return format!("{line}\n");
        }
        // No value may start a new line or field.
        let field = |value: &Value| value.to_string().replace('|', "\\u007c");
        let text = |text: String| {
            let quoted = field(&text.into());
            quoted[1..quoted.len() - 1].to_owned()
        };
        let ip = event.ip.map(|ip| ip.to_string()).unwrap_or_default();
        format!(
            "{date} {hour:02}:{minute:02}:{second:02},{ms:03} | {level} | {logger} | user={} | ip={ip} | op={op} {} | ret={ret} | {}\n",
            text(user),
            field(params),
            text(failure.unwrap_or_default()),
        )
    }
}

/// The failed requests without a user in the current period.
#[derive(Debug)]
struct AnonymousFailures {
    since: OffsetDateTime,
    count: u64,
}

impl AnonymousFailures {
    /// Counts one, and returns how many are beyond the limit.
    fn add(&mut self, now: OffsetDateTime) -> u64 {
        if (now - self.since).abs() >= ANONYMOUS_PERIOD {
            (self.since, self.count) = (now, 0);
        }
        self.count += 1;
        self.count.saturating_sub(ANONYMOUS_LINES)
    }
}

/// The handle of an open audit log. Cheap to clone.
#[derive(Debug, Clone)]
pub struct AuditLog {
    format: Format,
    lines: SyncSender<String>,
    lost: Arc<AtomicU64>,
    anonymous: Option<Arc<Mutex<AnonymousFailures>>>,
}

impl AuditLog {
    /// Opens `<service>-audit-<port>.log`, or returns `None` if no directory is configured. The port tells the servers
    /// of one host apart.
    pub async fn open(
        config: &Config,
        (service, logger): (&str, &'static str),
        port: u16,
    ) -> Result<Option<Self>, AuditError> {
        if config.get(DIR_KEY).is_none_or(|dir| dir.trim().is_empty()) {
            return Ok(None);
        }
        let path = config
            .get_dir(DIR_KEY)?
            .join(format!("{service}-audit-{port}.log"));
        let mut files = RotatingFile::new(
            path.clone(),
            config.get_size("ozone.audit.file.size")?,
            config.get_int("ozone.audit.file.count")?,
        );
        let json = config
            .get_str("ozone.audit.format")?
            .eq_ignore_ascii_case("JSON");
        let (format, (lines, queue), lost) = (
            Format { logger, json },
            sync_channel(QUEUE_LINES),
            Arc::<AtomicU64>::default(),
        );
        let counter = lost.clone();
        let start = move || {
            files.append("")?;
            supervisor::spawn_thread("audit", move || {
                write_lines(files, &queue, format, &counter)
            })
            .map(drop)
        };
        let started = tokio::task::spawn_blocking(start)
            .await
            .map_err(io::Error::other);
        started
            .flatten()
            .map_err(|source| AuditError::File { path, source })?;
        Ok(Some(Self {
            format,
            lines,
            lost,
            anonymous: None,
        }))
    }

    /// Limits the lines of failed requests without a user, which could otherwise rotate all other lines away.
    pub fn limiting_anonymous(self) -> Self {
        let failures = AnonymousFailures {
            since: OffsetDateTime::UNIX_EPOCH,
            count: 0,
        };
        Self {
            anonymous: Some(Arc::new(Mutex::new(failures))),
            ..self
        }
    }

    /// Begins the line of a request.
    pub fn begin(&self, event: Event) -> Pending {
        let failure = Some("the client disconnected: the outcome is unknown".to_owned());
        Pending(self.clone(), Event { failure, ..event })
    }

    /// Queues a line. Never waits.
    fn record(&self, event: &Event) {
        let now = OffsetDateTime::now_utc();
        let limited = self
            .anonymous
            .as_ref()
            .filter(|_| event.user.is_empty() && event.failure.is_some());
        let line = match limited.map_or(0, |failures| failures.lock().add(now)) {
            0 => self.format.line(event, now),
            count if count.is_power_of_two() => {
                let omitted = Event {
                    ip: event.ip,
                    op: "LINES_OMITTED".to_owned(),
                    params: json!({ "count": count }),
                    failure: Some("too many anonymous requests have failed".to_owned()),
                    ..Event::default()
                };
                self.format.line(&omitted, now)
            }
            _ => return,
        };
        if self.lines.try_send(line).is_err() {
            count_lost(&self.lost, 1);
        }
    }
}

/// A line that is written when it is dropped, so also if the request is cancelled.
#[derive(Debug)]
pub struct Pending(AuditLog, Event);

impl Pending {
    /// `failure` is the reason if the request failed.
    pub fn finish(mut self, failure: Option<String>) {
        self.1.failure = failure;
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.0.record(&self.1);
    }
}

fn count_lost(lost: &AtomicU64, lines: u64) {
    lost.fetch_add(lines, Ordering::Relaxed);
    metrics::counter!(metric::AUDIT_LOST_LINES).increment(lines);
}

fn write_lines(
    mut files: RotatingFile,
    queue: &Receiver<String>,
    format: Format,
    lost: &AtomicU64,
) {
    let mut is_failing = false;
    while let Ok(first) = queue.recv() {
        let lines: Vec<_> = [first]
            .into_iter()
            .chain(queue.try_iter())
            .take(BATCH_LINES)
            .collect();
        let missed = lost.load(Ordering::Relaxed);
        let gap = (missed > 0).then(|| Event {
            op: "LINES_LOST".to_owned(),
            params: json!({ "count": missed }),
            failure: Some("the disk of the audit log was slow or failed".to_owned()),
            ..Event::default()
        });
        let gap = gap.map(|event| format.line(&event, OffsetDateTime::now_utc()));
        let written = files.append(&(gap.unwrap_or_default() + &lines.concat()));
        match &written {
            Ok(()) => drop(lost.fetch_sub(missed, Ordering::Relaxed)),
            Err(_) => count_lost(lost, lines.len() as u64),
        }
        if let (Err(error), false) = (&written, is_failing) {
            tracing::error!(%error, path = %files.path().display(), "cannot write the audit log: its lines are lost");
        }
        is_failing = written.is_err();
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const FORMAT: Format = Format {
        logger: "OMAudit",
        json: false,
    };

    fn files(dir: &std::path::Path) -> RotatingFile {
        RotatingFile::new(dir.join("om.log"), 2, 3)
    }

    #[test]
    fn a_name_cannot_forge_a_line_or_a_field() {
        let event = Event {
            user: "a | ip=x\nb".to_owned(),
            ip: Some([10, 0, 0, 1].into()),
            op: "CREATE_VOLUME".to_owned(),
            params: json!({ "volume": "v|\n" }),
            failure: None,
        };
        assert_eq!(
            FORMAT.line(&event, OffsetDateTime::UNIX_EPOCH),
            "1970-01-01 00:00:00,000 | INFO  | OMAudit | user=a \\u007c ip=x\\nb | ip=10.0.0.1 | \
             op=CREATE_VOLUME {\"volume\":\"v\\u007c\\n\"} | ret=SUCCESS | \n"
        );
    }

    #[test]
    fn rotation_keeps_the_newest_files() {
        let dir = tempfile::tempdir().unwrap();
        for line in ["1\n", "2\n", "3\n", "4\n"] {
            files(dir.path()).append(line).unwrap();
        }
        let read = |name| fs::read_to_string(dir.path().join(name)).unwrap();
        assert_eq!(
            ["om.log", "om.log.1", "om.log.2"].map(read),
            ["4\n", "3\n", "2\n"]
        );
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 3);
    }

    #[test]
    fn a_stalled_writer_delays_no_request_and_reports_the_gap() {
        let (dir, (lines, queue)) = (tempfile::tempdir().unwrap(), sync_channel(1));
        let lost = Arc::<AtomicU64>::default();
        let log = AuditLog {
            format: FORMAT,
            lines,
            lost: lost.clone(),
            anonymous: None,
        };
        (0..5).for_each(|_| log.record(&Event::default()));
        drop(log);
        write_lines(files(dir.path()), &queue, FORMAT, &lost);
        let text = fs::read_to_string(dir.path().join("om.log")).unwrap();
        assert!(
            text.contains("op=LINES_LOST {\"count\":4}") && text.lines().count() == 2,
            "{text}"
        );
    }
}
