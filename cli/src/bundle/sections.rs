//! The sections of the report, and their bounds.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use ozone_config::{Config, ConfigSources, Source, keys};
use ozone_disk::mount_table;
use ozone_http::fetch;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::process::Command;

use super::redaction::REDACTED;
use crate::daemon::blocking;
use crate::error::describe;
use crate::host::{self, Log, last_lines};

/// Deadline of a section.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);
const MAX_BYTES: usize = 1 << 20;
const MAX_LOGS: usize = 16;

const OZONE_COMMANDS: [&str; 10] = [
    "version",
    "status",
    "doctor",
    "host status",
    "host list",
    "admin datanode list",
    "admin pipeline list",
    "admin container report",
    "client list",
    "top -n 1",
];
const SYSTEM_COMMANDS: [(&str, &str); 5] = [
    ("date", "-u"),
    ("uname", "-a"),
    ("cat", "/etc/os-release /proc/loadavg /proc/meminfo"),
    ("df", "-hlT -x fuse.ozone"),
    ("findmnt", "-l -t fuse.ozone"),
];
const VARIABLE_PREFIXES: [&str; 5] = ["OZONE", "HADOOP", "AWS", "OTEL", "KRB5"];
/// The only variables whose values are shown.
const PLAIN_VARIABLES: [&str; 2] = ["OZONE_CONF_DIR", "OZONE_LOGLEVEL"];

/// A title, and the source of its text.
pub(super) struct Section(String, Content);

enum Content {
    Text(String),
    Output(Box<Command>),
    Page(String),
    Log(PathBuf),
}

/// Returns the sections in their order. Blocks.
pub(super) fn all(config: &Config, sources: &ConfigSources) -> Vec<Section> {
    let output = |title, command| Section(title, Content::Output(Box::new(command)));
    let mut all = Vec::new();
    for line in OZONE_COMMANDS {
        let mut command = Command::new(crate::program::OWN_PROGRAM);
        if let Some(file) = &sources.conf {
            command.arg("--conf").arg(file);
        }
        command.args(sources.sets.iter().map(|it| format!("--set={it}")));
        command.args(line.split(' '));
        all.push(output(format!("ozone {line}"), command));
    }
    for (program, line) in SYSTEM_COMMANDS {
        let mut command = Command::new(program);
        command.args(line.split(' '));
        all.push(output(format!("{program} {line}"), command));
    }
    all.push(Section("settings".into(), Content::Text(settings(config))));
    all.push(Section(
        "environment".into(),
        Content::Text(environment(sources)),
    ));
    let (mut logs, mut monitors): (Vec<_>, Vec<_>) =
        host::logs_and_monitors(config).into_iter().unzip();
    if let Some(log) = log_of_up(config) {
        logs.push(Log::File(log));
        monitors.push(config.get_address("ozone.om.http-address").ok());
    }
    for address in monitors.into_iter().flatten() {
        let url = format!("http://{address}/prom");
        all.push(Section(format!("metrics at {address}"), Content::Page(url)));
    }
    for log in logs.into_iter().chain(logs_of_mounts()).take(MAX_LOGS) {
        all.push(match log {
            Log::File(path) => Section(format!("log {}", path.display()), Content::Log(path)),
            Log::Unit(unit) => {
                let mut command = Command::new("journalctl");
                command.args(["--lines=3000", "--output=cat", "--unit", &unit]);
                output(format!("log {unit}"), command)
            }
        });
    }
    all
}

/// Only keys of Apache Ozone and Hadoop that have no effect here can hold passwords. Ours name files instead.
fn settings(config: &Config) -> String {
    let line = |(key, value)| {
        let value = keys::spec(key).map_or(REDACTED, |_| value);
        format!("{key}={value}   # {}\n", config.source(key))
    };
    config
        .iter()
        .filter(|(key, _)| config.is_set(key))
        .map(line)
        .collect()
}

fn environment(sources: &ConfigSources) -> String {
    let line = |(name, value): &(String, String)| {
        let value = if PLAIN_VARIABLES.contains(&name.as_str()) {
            value.as_str()
        } else {
            REDACTED
        };
        let is_ours = VARIABLE_PREFIXES.iter().any(|it| name.starts_with(it));
        is_ours.then(|| format!("{name}={value}\n"))
    };
    sources.env.iter().filter_map(line).collect()
}

/// `ozone up` has `conf/ozone-site.xml` and `ozone.log` in its directory.
fn log_of_up(config: &Config) -> Option<PathBuf> {
    let Source::File(site) = config.source("ozone.om.address") else {
        return None;
    };
    Some(site.parent()?.with_file_name("ozone.log")).filter(|it| it.exists())
}

fn logs_of_mounts() -> Vec<Log> {
    let fstab = fs::read_to_string("/etc/fstab").unwrap_or_default();
    let file = |line: &str| {
        let mut fields = line.split('#').next()?.split_whitespace();
        fields.nth(2).filter(|kind| kind.ends_with("ozone"))?;
        let file = fields
            .next()?
            .split(',')
            .find_map(|it| it.strip_prefix("log="))?;
        Some(Log::File(file.into()))
    };
    let mut mounts = mount_table::parse_table(&fs::read(mount_table::FILE).unwrap_or_default());
    mounts.retain(|it| it.is_ozone() && Path::new("/run/systemd/system").is_dir());
    let units = mounts
        .iter()
        .map(|it| Log::Unit(it.path.display().to_string()));
    fstab.lines().filter_map(file).chain(units).collect()
}

impl Section {
    /// Returns the text with its title. It has only whole lines, because a part of a secret could not be recognised.
    pub(super) async fn gather(self) -> String {
        let (Self(title, content), mut bytes) = (self, Vec::new());
        let outcome = tokio::time::timeout(TIMEOUT, content.read(&mut bytes)).await;
        let outcome = match bytes.len() > MAX_BYTES {
            true => Err(anyhow!("cut after {MAX_BYTES} bytes")),
            false => outcome.unwrap_or_else(|_| Err(anyhow!("not finished after {TIMEOUT:?}"))),
        };
        bytes.truncate(MAX_BYTES);
        bytes.truncate(
            bytes
                .iter()
                .rposition(|it| *it == b'\n')
                .map_or(0, |at| at + 1),
        );
        let note = outcome
            .err()
            .map(|error| format!("[{}]\n", describe(&error)));
        format!(
            "===== {title} =====\n{}{}",
            String::from_utf8_lossy(&bytes),
            note.unwrap_or_default()
        )
    }
}

impl Content {
    /// After a failure or a cancellation, `bytes` has the output so far.
    async fn read(self, bytes: &mut Vec<u8>) -> Result<()> {
        match self {
            Self::Text(text) => *bytes = text.into_bytes(),
            Self::Page(url) => *bytes = fetch(&url, TIMEOUT).await?.to_vec(),
            Self::Log(path) => *bytes = blocking(move || end_of_log(&path)).await??,
            Self::Output(mut command) => {
                let (reader, writer) = io::pipe()?;
                command
                    .stdin(Stdio::null())
                    .stdout(writer.try_clone()?)
                    .stderr(writer);
                let mut child = command.kill_on_drop(true).spawn()?;
                // It holds the pipe open.
                drop(command);
                let mut output =
                    pipe::Receiver::from_owned_fd(reader.into())?.take(MAX_BYTES as u64 + 1);
                while output.read_buf(bytes).await? > 0 {}
                drop(output);
                let status = child.wait().await?;
                ensure!(status.success(), "{status}");
            }
        }
        Ok(())
    }
}

/// Continues in the previous file if the log has just been rotated.
fn end_of_log(path: &Path) -> io::Result<Vec<u8>> {
    let (newer, room) = last_lines(path, MAX_BYTES as u64)?;
    let (older, _) = last_lines(&path.with_extension("log.1"), room).unwrap_or_default();
    Ok([older, newer].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn endless_output_is_cut_at_a_line() {
        let mut command = Command::new("yes");
        command.arg("line");
        let text = Section("yes".into(), Content::Output(command.into()))
            .gather()
            .await;
        assert!(text.ends_with("\nline\n[cut after 1048576 bytes]\n"));
    }

    #[test]
    fn the_end_of_a_log_spans_a_rotation() {
        let dir = tempfile::tempdir().unwrap();
        let [log, older] = ["om.log", "om.log.1"].map(|it| dir.path().join(it));
        fs::write(&log, "newest\n").unwrap();
        fs::write(older, "older\n".repeat(MAX_BYTES)).unwrap();
        let end = end_of_log(&log).unwrap();
        assert!(
            end.len() <= MAX_BYTES
                && end.starts_with(b"older\n")
                && end.ends_with(b"older\nnewest\n")
        );
    }
}
