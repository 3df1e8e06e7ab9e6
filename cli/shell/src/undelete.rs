//! `ozone undelete`: restores, lists or purges the deleted and replaced files that a bucket keeps (docs/guide/undelete.md).

use std::process::ExitCode;

use futures::future::LocalBoxFuture;
use jiff::Timestamp;
use ozone_client::Objects;
use ozone_client::objects::{DeletedFilter, DeletedListing, KeyName};
use ozone_client::wire::undelete::{DeletedEntry, Progress, SkippedName};
use ozone_common::terminal::printable;
use ozone_common::waiting::Wait;
use ozone_config::Config;
use ozone_telemetry::request;
use serde::Serialize;

use crate::args::address::Address;
use crate::args::time::parse_time;
use crate::error::{CliError, Result};
use crate::mount_path::with_path_hint;
use crate::output::json::Instant;
use crate::output::progress::counter;
use crate::output::table::of_json;
use crate::output::{exit, print_json, print_line, print_stderr};
use crate::shell::Shell;

/// The arguments of `ozone undelete`.
#[derive(Debug, Clone, clap::Args)]
pub struct UndeleteArgs {
    /// A deleted file or directory, or a directory or bucket with deleted files: /VOLUME/BUCKET/KEY, or a path in a mount
    path: String,
    /// Only list the recoverable files at or below the path
    #[arg(long, short, conflicts_with_all = ["purge", "to"])]
    list: bool,
    /// Permanently remove all recoverable files at or below the path
    #[arg(long, conflicts_with = "to")]
    purge: bool,
    /// Restore under this path of the same bucket instead
    #[arg(long, value_name = "PATH")]
    to: Option<String>,
    /// Select everything that was deleted since this time, instead of only the latest deletion: a duration such as 2h,
    /// or a date or time
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<Timestamp>,
    /// Select the entry with this id, as --list shows it, instead of the newest one
    #[arg(long)]
    id: Option<u64>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Runs the command. The exit codes are those of `ozone sh`.
pub fn run_undelete(args: UndeleteArgs, config: &Config) -> LocalBoxFuture<'_, ExitCode> {
    Box::pin(async move {
        let outcome = request::begin("undelete", args.run(&Shell::new(config))).await;
        exit(outcome.map_err(|error| with_path_hint(error, &args.path)))
    })
}

impl UndeleteArgs {
    async fn run(&self, shell: &Shell<'_>) -> Result<()> {
        let address = shell.address(&self.path).await?;
        let name = address.parts();
        if name.volume.is_empty() || name.bucket.is_empty() {
            return Err(CliError::Address(
                "each bucket keeps its own deleted files: give /VOLUME/BUCKET or a path in it, or ./NAME in a mount",
            ));
        }
        let to = self.new_key(shell, &address).await?;
        let objects = shell.client(&address).await?.objects();
        let DeletedListing {
            mut entries,
            missing,
        } = objects.all_deleted(name, usize::MAX).await?;
        let filter = DeletedFilter {
            since_ms: self.since.map(Timestamp::as_millisecond),
            id: self.id,
        };
        filter.apply(name.key, &mut entries);
        if self.list {
            return self.print_list(name, &entries).await;
        }
        if entries.is_empty() {
            return Err(CliError::Failed(format!(
                "no such deleted file of {} is kept, or none that you may see: `ozone undelete --list` shows those of a directory, and `ozone history` its changes",
                self.path
            )));
        }
        let (mut older, mut lacking) = (0, Vec::new());
        if !self.purge {
            let choice = filter.choose(name.key, entries, !to.is_empty());
            (entries, older) = (choice.entries, choice.older);
            lacking = filter.lacking(name.key, &entries, &missing);
        }
        let (report, outcome) = self.change(objects, (name, &to), &entries).await;
        let report = Report {
            missing: Vec::from_iter(lacking.into_iter().map(|it| Skipped::of(name, it))),
            older,
            ..report
        };
        self.print_report(&report, outcome).await
    }

    /// Returns the key of `--to`, or an empty one.
    async fn new_key(&self, shell: &Shell<'_>, from: &Address) -> Result<String> {
        let Some(text) = &self.to else {
            return Ok(String::new());
        };
        let address = shell.address_beside(text, from).await?;
        let (old, new) = (from.parts(), address.parts());
        if (old.volume, old.bucket) != (new.volume, new.bucket) || new.key.is_empty() {
            return Err(CliError::Argument(format!(
                "a deleted file stays in its bucket: give --to a path such as /{}/{}/NAME, or ./NAME in a mount",
                old.volume, old.bucket
            )));
        }
        Ok(new.key.to_owned())
    }

    async fn print_list(&self, name: KeyName<'_>, entries: &[DeletedEntry]) -> Result<()> {
        let shown = entries.iter().filter(|it| !it.is_back).map(|it| Listed {
            id: it.id,
            time: Instant(it.deleted_ms.unsigned_abs()),
            event: if it.is_replaced {
                "replaced"
            } else {
                "deleted"
            },
            user: &it.user,
            owner: &it.owner,
            size: it.size,
            path: full_path(name, &it.path) + if it.is_directory { "/" } else { "" },
        });
        let shown = Vec::from_iter(shown);
        if self.json {
            return print_json(&shown).await;
        }
        print_line(&of_json(&serde_json::to_value(shown)?)).await
    }

    /// After a failure, the report covers the commands before it.
    async fn change(
        &self,
        objects: &Objects,
        (name, to): (KeyName<'_>, &str),
        entries: &[DeletedEntry],
    ) -> (Report, Result<()>) {
        let (mut report, mut handled, all) = (Report::default(), 0, entries.len());
        let bar = counter(all as u64);
        // Without a terminal, the notices of waits show the progress.
        let wait = bar.is_hidden().then(|| Wait::begin(|| "the OM"));
        let add = |progress: Progress| {
            handled += u64::from(progress.handled);
            bar.set_position(handled);
            if let Some(wait) = &wait {
                wait.because(format_args!("{handled} of {all} names are done"));
            }
            report.changed += u64::from(progress.changed);
            let skipped = progress.skipped.into_iter();
            report
                .skipped
                .extend(skipped.map(|it| Skipped::of(name, it)));
        };
        let outcome = match self.purge {
            true => objects.purge_deleted(name, entries, add).await,
            false => objects.undelete(name, to, entries, add).await,
        };
        (report, outcome.map_err(CliError::from))
    }

    async fn print_report(&self, report: &Report, outcome: Result<()>) -> Result<()> {
        let count = |count: u64| format!("{count} {}", if count == 1 { "name" } else { "names" });
        if self.json {
            print_json(report).await?;
        } else {
            for (label, names) in [("skipped", &report.skipped), ("missing", &report.missing)] {
                for Skipped { path, reason } in names {
                    print_stderr(&printable(&format!("{label} {path}: {reason}")));
                }
            }
            let verb = if self.purge { "Purged" } else { "Restored" };
            if outcome.is_ok() || report.changed > 0 {
                print_line(&format!("{verb} {}.", count(report.changed))).await?;
            }
            if report.older > 0 {
                let older = count(report.older as u64);
                print_line(&format!(
                    "Left {older} of other deletions: see --list, and use --since or their own paths."
                ))
                .await?;
            }
        }
        outcome?;
        if !report.missing.is_empty() {
            return Err(CliError::Failed(format!(
                "{} is incomplete, because some of its deleted files have expired or were purged early to free space: restore those from a snapshot or a mirror",
                self.path
            )));
        }
        match report.skipped.len() as u64 {
            0 => Ok(()),
            skipped => Err(CliError::Failed(format!("Skipped {}.", count(skipped)))),
        }
    }
}

fn full_path(name: KeyName<'_>, path: &[u8]) -> String {
    format!(
        "/{}/{}/{}",
        name.volume,
        name.bucket,
        String::from_utf8_lossy(path)
    )
}

/// An entry of `--list`. The path of a directory ends with a slash.
#[derive(Serialize)]
struct Listed<'a> {
    id: u64,
    time: Instant,
    event: &'static str,
    user: &'a str,
    owner: &'a str,
    size: u64,
    path: String,
}

/// The result of an undelete or a purge.
#[derive(Default, Serialize)]
struct Report {
    changed: u64,
    skipped: Vec<Skipped>,
    /// The names of the same deletion that are no longer kept.
    missing: Vec<Skipped>,
    older: usize,
}

#[derive(Serialize)]
struct Skipped {
    path: String,
    reason: String,
}

impl Skipped {
    fn of(name: KeyName<'_>, skipped: SkippedName) -> Self {
        Self {
            path: full_path(name, &skipped.path),
            reason: skipped.reason,
        }
    }
}
