//! `ozone warmup`: fills the disk cache of a mount. It reads through the mount, and so has the rights of its user.

use std::collections::HashSet;
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::num::NonZeroU8;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, mpsc};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use nix::libc;
use ozone_common::report;
use ozone_common::terminal::printable;
use ozone_common::units::rounded_size;
use ozone_fs::DiskCacheStatus;
use serde_json::json;

use crate::output;

const READ_BYTES: usize = 1 << 20;
/// The unit of `st_blocks`.
const SECTOR_BYTES: u64 = 512;

/// Arguments of `ozone warmup`.
#[derive(Args)]
pub(crate) struct WarmupArgs {
    /// A file or directory in a mount with -o cache_dir. Symbolic links and other mounts below it are skipped.
    path: PathBuf,
    /// Number of files that are read at once.
    #[arg(short = 't', long, value_name = "N", default_value = "8")]
    threads: NonZeroU8,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(args: WarmupArgs) -> Result<()> {
    tokio::task::spawn_blocking(move || warm_up(&args)).await?
}

fn warm_up(args: &WarmupArgs) -> Result<()> {
    let root = fs::canonicalize(&args.path).with_context(|| args.path.display().to_string())?;
    let (before, device) = (status(&root)?, fs::metadata(&root)?.dev());
    // The tree is walked twice, so that memory grows only with the number of hard-linked files.
    let (bar, mut room) = (ozone_shell::progress_bar(0), 0_u64);
    walk(root.clone(), device, &mut |_, found| {
        let Ok(file) = found else { return };
        bar.inc_length(file.len());
        let stored = file.len().min(file.blocks().saturating_mul(SECTOR_BYTES));
        room = room.saturating_add(DiskCacheStatus::room_for(stored));
    });
    ensure!(
        room <= before.capacity_bytes,
        "{} needs {}, and the disk cache holds {}: mount with a larger cache_size",
        root.display(),
        rounded_size(room),
        rounded_size(before.capacity_bytes)
    );
    DiskCacheStatus::announce_warmup(&root).with_context(|| root.display().to_string())?;
    let (files, failures) = (AtomicU64::new(0), AtomicU64::new(0));
    let fail = |path: &Path, error: io::Error| {
        failures.fetch_add(1, Relaxed);
        bar.suspend(|| report!("ozone: {}: {error}", printable(&path.to_string_lossy())));
    };
    let (paths, queue) = mpsc::sync_channel::<PathBuf>(64);
    let queue = Mutex::new(queue);
    let next = || queue.lock().ok()?.recv().ok();
    std::thread::scope(|scope| {
        for _ in 0..args.threads.get() {
            scope.spawn(|| {
                let mut buffer = vec![0; READ_BYTES];
                while let Some(path) = next() {
                    if let Err(error) = read(&path, &mut buffer, |bytes| bar.inc(bytes)) {
                        fail(&path, error);
                    } else {
                        files.fetch_add(1, Relaxed);
                    }
                }
            });
        }
        walk(root.clone(), device, &mut |path, found| match found {
            Ok(_) => drop(paths.send(path)),
            Err(error) => fail(&path, error),
        });
        drop(paths);
    });
    let (files, failures, bytes) = (files.load(Relaxed), failures.load(Relaxed), bar.position());
    bar.finish_and_clear();
    let after = status(&root)?;
    let added = after.written_bytes.saturating_sub(before.written_bytes);
    output::either(
        args.json,
        json!({ "files": files, "bytes": bytes, "addedBytes": added, "failures": failures, "cache": after }),
        format!(
            "Read {} in {files} files; {} were new to the cache.",
            rounded_size(bytes),
            rounded_size(added)
        ),
    )?;
    ensure!(
        failures == 0,
        "{failures} files or directories could not be read"
    );
    ensure!(
        after.dropped_bytes == before.dropped_bytes,
        "the disk was too slow to store all data: run the command again"
    );
    Ok(())
}

/// Returns the state of a working cache.
fn status(path: &Path) -> Result<DiskCacheStatus> {
    let name = path.display();
    let Some(status) = DiskCacheStatus::of(path).with_context(|| name.to_string())? else {
        bail!("{name} is not in a mount with a disk cache: mount with -o cache_dir=DIR");
    };
    if let Some(problem) = &status.problem {
        bail!("the disk cache of {name} stores nothing: {problem}");
    }
    Ok(status)
}

/// Calls `visit` once for each regular file on `device`, and for each error.
fn walk(path: PathBuf, device: u64, visit: &mut dyn FnMut(PathBuf, io::Result<Metadata>)) {
    let mut linked = HashSet::new();
    let (mut next, mut open) = (Some(path), Vec::new());
    loop {
        if let Some(path) = next.take() {
            match fs::symlink_metadata(&path) {
                Ok(found) if found.dev() != device => {}
                Ok(found) if found.is_file() => {
                    if found.nlink() == 1 || linked.insert(found.ino()) {
                        visit(path, Ok(found));
                    }
                }
                Ok(found) if found.is_dir() => match fs::read_dir(&path) {
                    Ok(entries) => open.push((path, entries)),
                    Err(error) => visit(path, Err(error)),
                },
                Ok(_) => {}
                Err(error) => visit(path, Err(error)),
            }
        }
        let Some((dir, mut entries)) = open.pop() else {
            return;
        };
        match entries.next() {
            Some(Ok(entry)) => {
                next = Some(entry.path());
                open.push((dir, entries));
            }
            Some(Err(error)) => visit(dir, Err(error)),
            None => {}
        }
    }
}

/// Reads past the kernel's page cache, which may hold data that the disk cache lacks.
fn read(path: &Path, buffer: &mut [u8], progress: impl Fn(u64)) -> io::Result<()> {
    let flags = libc::O_DIRECT | libc::O_NOFOLLOW | libc::O_NONBLOCK;
    let mut file = File::options().read(true).custom_flags(flags).open(path)?;
    loop {
        match file.read(buffer)? {
            0 => return Ok(()),
            length => progress(length as u64),
        }
    }
}
