//! The readiness probe: writes a key to the datanodes, reads it back and deletes it, in a randomly named volume. It
//! also removes the leftovers of killed probes.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use nix::libc;
use ozone_client::objects::{KeyName, NewBucket, NewKey, Objects, Page};
use ozone_client::{Client, ClientError};
use ozone_common::report;
use ozone_common::rng::{OsRng, Rng};

/// Timeout for the first successful write.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Shorter timeout for when a datanode has failed to open a pipeline, which is a permanent failure.
const DEGRADED_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Prefix of the probe volume's name. 16 random hexadecimal digits follow.
const PREFIX: &str = "ozone-up-probe-";
/// Name of the bucket, and of the key in it.
const NAME: &str = "probe";
/// Size of the key. It exceeds the inline limit, so that the data goes to datanodes.
const BYTES: usize = 64 << 10;
/// Maximum number of probe volumes that one cleanup examines.
const MAX_LEFTOVERS: u32 = 100;

/// The result of the probe.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Readiness {
    Writable,
    /// The disk is nearly full, so only reads and deletions work. Contains the server's error message.
    Full(String),
}

#[derive(Debug, thiserror::Error)]
enum ProbeError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(
        "the probe key was corrupted when read back: check this machine's memory, disk and network"
    )]
    ContentMismatch,
}

impl ProbeError {
    fn is_full(&self) -> bool {
        matches!(self, Self::Client(error) if error.errno() == libc::ENOSPC)
    }
}

/// Waits until a write succeeds or fails for lack of space. `failures` returns the pipeline failures so far.
pub(super) async fn wait_ready(
    client: &Client,
    failures: impl Fn() -> Vec<String>,
) -> Result<Readiness> {
    let probe = Probe {
        objects: client.objects(),
        volume: format!("{PREFIX}{:016x}", OsRng.u64()),
    };
    let ready = tokio::select! {
        ready = probe.wait() => ready?,
        reason = watch_failures(failures) => bail!(reason),
    };
    probe.clean_up().await;
    Ok(ready)
}

/// Prints pipeline failures as they appear. Returns an error message if there are any after [`DEGRADED_TIMEOUT`].
async fn watch_failures(failures: impl Fn() -> Vec<String>) -> String {
    let started = Instant::now();
    let mut reported = 0;
    loop {
        let failures = failures();
        for failure in failures.iter().skip(reported) {
            report!("ozone: {failure}");
        }
        reported = failures.len();
        if reported > 0 && started.elapsed() > DEGRADED_TIMEOUT {
            return format!(
                "the cluster does not accept writes: {}",
                failures.join("; ")
            );
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

struct Probe<'a> {
    objects: &'a Objects,
    volume: String,
}

impl Probe<'_> {
    async fn wait(&self) -> Result<Readiness> {
        let deadline = Instant::now() + READY_TIMEOUT;
        loop {
            match self.write().await {
                Ok(()) => return Ok(Readiness::Writable),
                Err(error) if error.is_full() => return Ok(Readiness::Full(error.to_string())),
                Err(error @ ProbeError::ContentMismatch) => return Err(error.into()),
                Err(error) if Instant::now() > deadline => {
                    bail!("the cluster does not accept writes: {error}");
                }
                Err(error) => tracing::debug!(%error, "not writable yet"),
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn write(&self) -> Result<(), ProbeError> {
        let objects = self.objects;
        ignore_exists(objects.create_volume(&self.volume, None).await)?;
        let bucket = NewBucket::default();
        ignore_exists(objects.create_bucket(&self.volume, NAME, bucket).await)?;
        let name = key_of(&self.volume);
        let content: Vec<u8> = (0..BYTES).map(|at| at as u8 ^ (at >> 8) as u8).collect();
        objects
            .put_key(name, &content[..], NewKey::default())
            .await?;
        let (_, reader) = objects.get_key(name).await?;
        check(&content, &reader.read(0, BYTES).await?)
    }

    /// Removes the volumes of this and earlier probes. Best effort: leftovers are harmless.
    async fn clean_up(&self) {
        let page = Page {
            prefix: PREFIX.to_owned(),
            limit: MAX_LEFTOVERS,
            ..Page::default()
        };
        let found = match self.objects.list_volumes(None, &page).await {
            Ok(found) => found,
            Err(error) => return tracing::debug!(%error, "cannot list probe volumes for cleanup"),
        };
        for volume in found.iter().filter(|found| is_probe_volume(&found.volume)) {
            match self.remove(&volume.volume).await {
                Ok(()) => {}
                Err(error) => {
                    tracing::debug!(%error, volume.volume, "cannot remove a probe volume")
                }
            }
        }
    }

    /// Removes a volume if it contains only the probe's bucket and key.
    async fn remove(&self, volume: &str) -> Result<(), ClientError> {
        let objects = self.objects;
        let name = key_of(volume);
        match objects.key_info(name).await {
            Ok(info) if info.data_size == BYTES as u64 => objects.delete_key(name).await?,
            Ok(_) => return Ok(()),
            Err(error) => ignore_not_found(Err(error))?,
        }
        ignore_not_found(objects.delete_bucket(volume, NAME).await)?;
        objects.delete_volume(volume).await
    }
}

fn key_of(volume: &str) -> KeyName<'_> {
    KeyName {
        volume,
        bucket: NAME,
        key: NAME,
    }
}

/// Ignores `EEXIST`, because an earlier attempt may have succeeded in part.
fn ignore_exists(outcome: Result<(), ClientError>) -> Result<(), ClientError> {
    match outcome {
        Err(error) if error.errno() == libc::EEXIST => Ok(()),
        outcome => outcome,
    }
}

/// Ignores `ENOENT`, because a killed probe may not have created the object.
fn ignore_not_found(outcome: Result<(), ClientError>) -> Result<(), ClientError> {
    match outcome {
        Err(error) if error.is_not_found() => Ok(()),
        outcome => outcome,
    }
}

fn check(written: &[u8], read: &[u8]) -> Result<(), ProbeError> {
    match written == read {
        true => Ok(()),
        false => Err(ProbeError::ContentMismatch),
    }
}

fn is_probe_volume(volume: &str) -> bool {
    let hex = |c: char| c.is_ascii_digit() || ('a'..='f').contains(&c);
    let id = volume.strip_prefix(PREFIX);
    id.is_some_and(|id| id.len() == 16 && id.chars().all(hex))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_mismatch_is_an_error() {
        check(b"same", b"same").unwrap();
        for read in [&b"sane"[..], b"sam", b""] {
            let error = check(b"same", read).unwrap_err();
            assert!(matches!(error, ProbeError::ContentMismatch));
            assert!(!error.is_full());
        }
    }

    #[test]
    fn only_generated_names_count_as_probe_volumes() {
        assert!(is_probe_volume("ozone-up-probe-0123456789abcdef"));
        for name in [
            "ozone-up-probe",
            "ozone-up-probe-",
            "ozone-up-probe-mine",
            "ozone-up-probe-0123456789abcdeg",
            "ozone-up-probe-0123456789abcdef0",
            "vol",
        ] {
            assert!(!is_probe_volume(name), "{name}");
        }
    }
}
