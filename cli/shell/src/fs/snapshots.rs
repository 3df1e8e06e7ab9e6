//! `-createSnapshot`, `-deleteSnapshot`, `-renameSnapshot`.

use ozone_client::ofs::{OfsError, OfsPath, SNAPSHOTS};

use super::error::{BackendError, FsError, Result};
use super::filesystem::{Cluster, FileSystem};
use super::item::Item;
use super::options::{ANY, CommandFormat};
use super::run::Run;

const FORMAT: CommandFormat = CommandFormat::new(&[], (0, ANY));

pub(super) async fn create(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let args = FORMAT.parse(words)?.arguments;
    let (dir, name) = match args.as_slice() {
        [] => return Err(usage_error("<snapshotDir> is missing.")),
        [dir] => (dir, ""),
        [dir, name] => (dir, name.as_str()),
        _ => return Err(usage_error("Too many arguments.")),
    };
    let bucket = directory(run, dir).await?;
    let (cluster, path) = cluster_path(&bucket)?;
    let created = cluster.ofs.create_snapshot(&path, name).await;
    let created = cluster.address(&created.map_err(|error| failed(error, &bucket, name))?);
    run.line(&format!("Created snapshot {created}")).await
}

pub(super) async fn delete(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let args = FORMAT.parse(words)?.arguments;
    let [dir, name] = args.as_slice() else {
        return Err(usage_error("Incorrect number of arguments."));
    };
    let bucket = directory(run, dir).await?;
    let (cluster, path) = cluster_path(&bucket)?;
    let deleted = cluster.ofs.delete_snapshot(&path, name).await;
    deleted.map_err(|error| failed(error, &bucket, name))
}

pub(super) async fn rename(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let args = FORMAT.parse(words)?.arguments;
    let [dir, old, new] = args.as_slice() else {
        return Err(usage_error("Incorrect number of arguments."));
    };
    let bucket = directory(run, dir).await?;
    let (cluster, path) = cluster_path(&bucket)?;
    let renamed = cluster.ofs.rename_snapshot(&path, old, new).await;
    renamed.map_err(|error| failed(error, &bucket, old))
}

fn usage_error(text: &str) -> FsError {
    FsError::Argument(text.to_owned())
}

async fn directory(run: &Run<'_>, text: &str) -> Result<Item> {
    let item = run.resolver.destination(text).await?;
    item.status()?;
    item.check_directory()?;
    Ok(item)
}

fn cluster_path(item: &Item) -> Result<(&Cluster, OfsPath)> {
    let FileSystem::Cluster(cluster) = &*item.system else {
        let text = "Snapshots are supported only on buckets".to_owned();
        return Err(FsError::Other(text));
    };
    let path = cluster.path(&item.path);
    Ok((
        cluster,
        path.map_err(|error| BackendError::from(error).at(&item.text))?,
    ))
}

/// Converts `error` into an error about the snapshot's path.
fn failed(error: OfsError, bucket: &Item, name: &str) -> FsError {
    let text = format!("{}/{SNAPSHOTS}/{name}", bucket.text);
    BackendError::from(error).at(&text)
}
