//! `ozone doctor --bundle`: one text file about the cluster and this host, without secrets.
//!
//! The report matters most when servers or disks hang. So each section has its own process or thread and a deadline, and its
//! failure is its content.

mod redaction;
mod sections;

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};
use futures::future::join_all;
use ozone_common::clock::{Clock, SystemClock};
use ozone_common::report;
use ozone_config::ConfigSources;

use self::redaction::Redactor;
use crate::daemon::blocking;
use crate::{host, output, version};

/// Writes the report. Fails if the file exists or cannot be written, or if the settings do not load in time.
pub(crate) async fn run(path: Option<PathBuf>, sources: ConfigSources) -> Result<ExitCode> {
    let host_name = nix::unistd::gethostname()?;
    let seconds = SystemClock::new().wall_ms() / 1000;
    let path = path
        .unwrap_or_else(|| format!("ozone-report-{}-{seconds}.txt", host_name.display()).into());
    let shown = path.display().to_string();
    let prepared = blocking(move || {
        // The sections of `ozone` commands show the error of an invalid configuration.
        let config = host::load_or_generated(&sources).unwrap_or_default();
        let (redactor, sections) = (
            Redactor::of_host(&config, &sources),
            sections::all(&config, &sources),
        );
        let file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path);
        (file, redactor, sections)
    });
    let (file, redactor, sections) = tokio::time::timeout(sections::TIMEOUT, prepared)
        .await
        .context(
            "the disk with the settings, their key files or the report hangs: see `dmesg`",
        )??;
    let mut file = file
        .with_context(|| format!("cannot create {shown}: give --bundle the name of a new file"))?;
    report!("Gathering for at most {:?}.", sections::TIMEOUT);
    let texts = join_all(sections.into_iter().map(sections::Section::gather)).await;
    blocking(move || {
        // In a section, the revision looks like a secret.
        writeln!(file, "A report by revision {}\n", version::REVISION)?;
        texts
            .iter()
            .try_for_each(|text| writeln!(file, "{}", redactor.clean(text)))?;
        file.sync_all()
    })
    .await?
    .with_context(|| format!("cannot write {shown}"))?;
    output::line(format_args!(
        "Wrote {shown}. Secrets are removed, but it names hosts, users and files: read it before you publish it."
    ))?;
    Ok(ExitCode::SUCCESS)
}
