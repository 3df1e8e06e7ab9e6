//! `-rm`, `-rmdir`, `-expunge`: deletion and the trash.

use std::sync::Arc;
use std::time::Duration;

use ozone_client::ofs::{Level, OfsError, OfsPath, Trash, TrashOutcome};
use ozone_config::trash;

use super::error::{BackendError, FsError, Result};
use super::filesystem::{Cluster, FileSystem};
use super::item::Item;
use super::options::{ANY, CommandFormat};
use super::run::Run;
use crate::error::CliError;

const RM: CommandFormat = CommandFormat::new(&["f", "r", "R", "skipTrash", "safely"], (1, ANY));
const RMDIR: CommandFormat = CommandFormat::new(&["-ignore-fail-on-non-empty"], (1, ANY));
const EXPUNGE: CommandFormat = CommandFormat {
    flags: &["immediate"],
    values: &["fs"],
    arguments: (0, 0),
};

/// Deletes files or moves them to the trash. Directories require `-r`.
pub(super) async fn rm(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let args = RM.parse(words)?;
    let (recursive, forced) = (args.has("r") || args.has("R"), args.has("f"));
    let retention = trash::retention(run.resolver.config()).map_err(CliError::from)?;
    let trash = retention.filter(|_| !args.has("skipTrash"));
    let mut items = Vec::new();
    for text in &args.arguments {
        match run.resolver.expand(text).await {
            Ok(found) if found.is_empty() && !forced => {
                run.report_error(FsError::missing(text)).await?
            }
            Ok(mut found) => items.append(&mut found),
            Err(error) => run.report_error(error.of_argument()).await?,
        }
    }
    for item in items {
        if !item.exists() && forced {
            continue;
        }
        let skip_trash = args.has("skipTrash");
        let removed = match protect_volumes_and_buckets(&item, skip_trash) {
            Ok(()) => remove(run, &item, recursive, trash).await,
            Err(error) => Err(error),
        };
        if let Err(error) = removed {
            run.report_error(error).await?;
        }
    }
    Ok(())
}

/// Requires `-skipTrash` for a volume or bucket, to prevent accidental deletion.
fn protect_volumes_and_buckets(item: &Item, skip_trash: bool) -> Result<()> {
    let FileSystem::Cluster(cluster) = &*item.system else {
        return Ok(());
    };
    if skip_trash || !item.is_directory() {
        return Ok(());
    }
    let path = path_of(cluster, item)?;
    match path.level() {
        Level::Volume => Err(FsError::Argument(contains_trash(item).to_string())),
        Level::Bucket => Err(contains_trash(item)),
        _ => Ok(()),
    }
}

fn contains_trash(item: &Item) -> FsError {
    FsError::Other(format!(
        "Cannot move \"{}\" to the trash, as it contains the trash. Consider using -skipTrash option",
        item.full()
    ))
}

fn path_of(cluster: &Cluster, item: &Item) -> Result<OfsPath> {
    let path = cluster.path(&item.path);
    path.map_err(|error| BackendError::from(error).at(&item.text))
}

async fn remove(
    run: &mut Run<'_>,
    item: &Item,
    recursive: bool,
    trash: Option<Duration>,
) -> Result<()> {
    item.status()?;
    if !recursive {
        item.check_not_directory()?;
    }
    if let (Some(retention), FileSystem::Cluster(cluster)) = (trash, &*item.system)
        && let Some(moved) = move_to_trash(cluster, item, retention).await?
    {
        let to = cluster.address(&moved);
        return run
            .remark(&format!("Moved: '{}' to trash at: {to}", item.full()))
            .await;
    }
    let removed = item.system.delete(&item.path, recursive).await;
    removed.map_err(|error| error.at(&item.text))?;
    run.line(&format!("Deleted {}", item.text)).await
}

/// Moves an item to the trash and returns its new path, or `None` if it is the trash or already in it.
async fn move_to_trash(
    cluster: &Cluster,
    item: &Item,
    retention: Duration,
) -> Result<Option<OfsPath>> {
    let path = path_of(cluster, item)?;
    match Trash::of_caller(&cluster.ofs, retention)
        .move_to_trash(&cluster.ofs, &path)
        .await
    {
        Ok(TrashOutcome::To(path)) => Ok(Some(path)),
        Ok(TrashOutcome::InTrash) => Ok(None),
        Ok(TrashOutcome::ContainsTrash) if path.level() == Level::Key => Ok(None),
        Ok(TrashOutcome::ContainsTrash) => Err(contains_trash(item)),
        Err(error @ OfsError::NotFound) => Err(BackendError::from(error).at(&item.text)),
        Err(error) => {
            let text = BackendError::from(error).at(&item.text);
            let text = format!("{text}. Consider using -skipTrash option");
            Err(FsError::Other(text))
        }
    }
}

/// Removes empty directories.
pub(super) async fn rmdir(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let args = RMDIR.parse(words)?;
    let lenient = args.has("-ignore-fail-on-non-empty");
    let work = async |_: &mut Run<'_>, item: Item| {
        item.check_directory()?;
        match item.system.delete(&item.path, false).await {
            Err(error) if error.is_not_empty() && lenient => Ok(()),
            done => done.map_err(|error| error.at(&item.text)),
        }
    };
    run.each(&args.arguments, work).await
}

/// In every bucket, deletes the user's expired trash checkpoints and creates a new checkpoint. `-immediate` empties the
/// whole trash.
pub(super) async fn expunge(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let args = EXPUNGE.parse(words)?;
    let all = args.has("immediate");
    let retention = trash::retention(run.resolver.config()).map_err(CliError::from)?;
    let retention = retention.unwrap_or_default();
    let root = match args.value("fs") {
        Some(text) => run.resolver.item(text).await?,
        None => run.resolver.item("/").await?,
    };
    let FileSystem::Cluster(cluster) = &*root.system else {
        return Ok(());
    };
    let trash = Trash::of_caller(&cluster.ofs, retention);
    for bucket in buckets(&root.system, &path_of(cluster, &root)?).await? {
        match expunge_bucket(run, cluster, &trash, &bucket, all).await {
            // Object-store buckets have no trash.
            Ok(()) | Err(FsError::Layout(_)) => {}
            Err(error) => run.report_error(error).await?,
        }
    }
    Ok(())
}

async fn expunge_bucket(
    run: &mut Run<'_>,
    cluster: &Cluster,
    trash: &Trash,
    bucket: &OfsPath,
    all: bool,
) -> Result<()> {
    let failed = |error: OfsError| BackendError::from(error).at(&cluster.address(bucket));
    let removed = trash.expunge(&cluster.ofs, bucket, all).await;
    for path in removed.map_err(failed)? {
        let path = cluster.address(&path);
        run.remark(&format!("Deleted trash checkpoint: {path}"))
            .await?;
    }
    let created = trash.checkpoint(&cluster.ofs, bucket).await;
    if let Some(path) = created.map_err(failed)? {
        let path = cluster.address(&path);
        run.remark(&format!("Created trash checkpoint: {path}"))
            .await?;
    }
    Ok(())
}

/// Returns the buckets under `path`, or the bucket that contains it.
async fn buckets(system: &Arc<FileSystem>, path: &OfsPath) -> Result<Vec<OfsPath>> {
    let FileSystem::Cluster(cluster) = &**system else {
        return Ok(Vec::new());
    };
    let mut level = vec![path.clone()];
    while level.first().is_some_and(is_above_buckets) {
        let mut next = Vec::new();
        for dir in level {
            let failed = |error: OfsError| BackendError::from(error).at(&cluster.address(&dir));
            let mut listing = cluster.ofs.list(&dir).await.map_err(failed)?;
            loop {
                let page = listing.next_page().await.map_err(failed)?;
                if page.is_empty() {
                    break;
                }
                next.extend(page.iter().map(|entry| dir.child(&entry.name)));
            }
        }
        level = next;
    }
    Ok(level.iter().map(OfsPath::bucket_path).collect())
}

fn is_above_buckets(path: &OfsPath) -> bool {
    matches!(path.level(), Level::Root | Level::Volume)
}
