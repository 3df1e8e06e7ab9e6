//! `ozone history`: prints the journal of a bucket for one path (docs/guide/undelete.md).

use std::process::ExitCode;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use ozone_client::journal::{Cursor, JournalReader, Selection, Start, kind_name, operation_name};
use ozone_client::wire::journal::{JournalEntry, JournalKind, JournalOperation};
use ozone_common::terminal::printable;
use ozone_common::units::parse_duration_with_unit;
use ozone_common::waiting::Wait;
use ozone_config::Config;
use ozone_telemetry::request;
use serde::Serialize;

use crate::args::time::parse_time;
use crate::error::{CliError, Result};
use crate::mount_path::with_path_hint;
use crate::output::{exit, print, print_stderr};
use crate::shell::Shell;

const HEADER: [&str; 6] = ["TIME", "USER", "HOST", "INTERFACE", "OPERATION", "PATH"];
const GAP: &str = "ozone: the history has a gap: the journal has lost entries after the cursor. List the path to catch up";

/// The arguments of `ozone history`.
#[derive(Debug, Clone, clap::Args)]
pub struct HistoryArgs {
    /// /VOLUME/BUCKET, a file or directory in it, or a path in a mount. The path may have been deleted
    path: String,
    /// Show only the changes since this time: a duration such as 2h, or a date or time such as 2035-01-31T08:00, which
    /// is local unless it has a time zone
    #[arg(long, value_name = "TIME", value_parser = parse_since)]
    since: Option<Since>,
    /// Print one JSON object per line, each with its cursor
    #[arg(long)]
    json: bool,
    /// Keep running, and print new changes as they happen
    #[arg(long, short)]
    follow: bool,
    /// Continue after the line of `--json` that has this cursor
    #[arg(long)]
    cursor: Option<Cursor>,
}

/// The argument of `--since`.
#[derive(Debug, Clone, Copy)]
enum Since {
    /// No duration. The OM chooses the place, because this host's clock may be ahead of it.
    Now,
    Time(Timestamp),
}

fn parse_since(text: &str) -> Result<Since, &'static str> {
    match parse_duration_with_unit(text) {
        Ok(Duration::ZERO) => Ok(Since::Now),
        _ => parse_time(text).map(Since::Time),
    }
}

/// Runs the command. The exit codes are those of `ozone sh`.
pub fn run_history(args: HistoryArgs, config: &Config) -> LocalBoxFuture<'_, ExitCode> {
    Box::pin(async move {
        let outcome = request::begin("history", args.run(&Shell::new(config))).await;
        exit(outcome.map_err(|error| with_path_hint(error, &args.path)))
    })
}

impl HistoryArgs {
    async fn run(&self, shell: &Shell<'_>) -> Result<()> {
        let address = shell.address(&self.path).await?;
        let name = address.parts();
        if name.volume.is_empty() || name.bucket.is_empty() {
            return Err(CliError::Address(
                "each bucket has its own history: give /VOLUME/BUCKET or a path in it, or ./NAME in a mount",
            ));
        }
        let (since_ms, first) = match self.since {
            Some(Since::Now) => (0, Start::Now),
            Some(Since::Time(time)) => (time.as_millisecond(), Start::Oldest),
            None => (0, Start::Oldest),
        };
        let selection = Selection::of_path(name, since_ms);
        let start = self.cursor.map_or(first, Start::After);
        let objects = shell.client(&address).await?.objects();
        let mut reader = objects.journal(selection, start).with_buffered_changes();
        let bucket = format!("/{}/{}", name.volume, name.bucket);
        let (mut is_following, mut is_empty, mut search) = (false, true, None);
        loop {
            let page = match is_following {
                true => reader.wait().await?,
                false => reader.read().await?,
            };
            let mut lines = Vec::new();
            if page.has_gap {
                print_stderr(GAP);
                lines.extend(self.json.then(|| r#"{"operation":"gap"}"#.to_owned()));
            }
            for entry in &page.entries {
                if std::mem::take(&mut is_empty) && !self.json {
                    lines.push(align(HEADER));
                }
                let record = Record::of(entry, &bucket, &reader);
                lines.push(match self.json {
                    true => serde_json::to_string(&record)?,
                    false => record.line(entry),
                });
            }
            if lines.is_empty() && !is_following && !page.is_at_end {
                search.get_or_insert_with(|| Wait::begin(|| "the OM to search the journal"));
                continue;
            }
            search = None;
            print(&String::from_iter(lines.into_iter().map(|it| it + "\n"))).await?;
            if page.is_at_end && !self.follow {
                break;
            }
            is_following |= page.is_at_end;
        }
        if is_empty && !self.json {
            print_stderr("The journal has no such changes, or none that you may list.");
        }
        Ok(())
    }
}

/// One line of `--json`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Record<'a> {
    time: String,
    user: &'a str,
    host: &'a str,
    interface: &'a str,
    operation: &'static str,
    kind: &'static str,
    path: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    new_path: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    size: Option<u64>,
    #[serde(skip_serializing_if = "str::is_empty")]
    etag: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    version_id: &'a str,
    cursor: String,
}

impl<'a> Record<'a> {
    fn of(entry: &'a JournalEntry, bucket: &str, reader: &JournalReader) -> Self {
        let full = |path: &[u8]| match path {
            [] => bucket.to_owned(),
            _ => format!("{bucket}/{}", String::from_utf8_lossy(path)),
        };
        let operation = entry.operation();
        Self {
            time: format!("{:.3}", time_of(entry)),
            user: &entry.user,
            host: &entry.host,
            interface: &entry.interface,
            operation: operation_name(operation),
            kind: kind_name(entry.kind()),
            path: full(&entry.path),
            new_path: (operation == JournalOperation::Rename).then(|| full(&entry.new_path)),
            size: (operation == JournalOperation::Write || !entry.etag.is_empty())
                .then_some(entry.size),
            etag: &entry.etag,
            version_id: &entry.version_id,
            cursor: reader.cursor_of(entry).to_string(),
        }
    }

    /// The path of a directory ends with a slash.
    fn line(&self, entry: &JournalEntry) -> String {
        let shown = |path: &String| match entry.kind() {
            JournalKind::Directory if !path.ends_with('/') => format!("{path}/"),
            _ => path.clone(),
        };
        let paths = Vec::from_iter([&self.path].into_iter().chain(&self.new_path).map(shown));
        let time = TimeZone::system().to_datetime(time_of(entry));
        align([
            &time.strftime("%F %T").to_string(),
            self.user,
            self.host,
            self.interface,
            self.operation,
            &paths.join(" -> "),
        ])
    }
}

fn time_of(entry: &JournalEntry) -> Timestamp {
    Timestamp::from_millisecond(entry.time_ms).unwrap_or_default()
}

/// The widths are fixed, because later lines are not known yet.
fn align(cells: [&str; 6]) -> String {
    let [time, user, host, interface, operation, path] =
        cells.map(|it| printable(if it.is_empty() { "-" } else { it }));
    format!("{time:19}  {user:10}  {host:15}  {interface:9}  {operation:9}  {path}")
}
