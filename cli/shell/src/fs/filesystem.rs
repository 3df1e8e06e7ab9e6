//! One interface for the filesystems that commands use: a cluster (`ofs`), a single bucket (`o3fs`), and local files.

use std::path::Path;
use std::pin::Pin;

use bytes::Bytes;
use futures::Stream;
use ozone_client::FileReader;
use ozone_client::ofs::{
    ContentSummary, FileStatus, Listing, NewFile, Ofs, OfsError, OfsPath, Times,
};
use ozone_client::proto::SourceMode;
use tokio::io::AsyncRead;
use tokio_util::io::StreamReader;

use super::error::BackendError;
use super::local;
use super::location::{join, name_of};

/// Bytes per read. The reader does its own prefetching.
const READ_SIZE: usize = 4 << 20;

/// A byte stream from any filesystem or from standard input.
pub(super) type Source = Pin<Box<dyn AsyncRead + Send>>;

type Outcome<T> = Result<T, BackendError>;

#[derive(Debug)]
pub(super) enum FileSystem {
    /// A cluster, or one of its buckets.
    Cluster(Box<Cluster>),
    Local,
}

/// A cluster as a filesystem.
#[derive(Debug)]
pub(super) struct Cluster {
    /// `scheme://authority`
    pub uri: String,
    /// For `o3fs`, the volume and bucket that form the root.
    pub bucket: Option<(String, String)>,
    pub ofs: Ofs,
}

impl Cluster {
    /// Converts a path of this filesystem to a cluster-wide path.
    pub(super) fn path(&self, path: &str) -> Result<OfsPath, OfsError> {
        match &self.bucket {
            None => self.ofs.path(path),
            Some((volume, bucket)) => OfsPath::in_bucket(volume, bucket, path),
        }
    }

    /// Returns the full URI of a cluster-wide path.
    pub(super) fn address(&self, path: &OfsPath) -> String {
        match self.bucket {
            None => format!("{}{path}", self.uri),
            Some(_) => format!("{}/{}", self.uri, path.key()),
        }
    }
}

/// The entries of a directory, sorted by name.
pub(super) enum Entries {
    Cluster(Box<Listing>),
    Local(Vec<FileStatus>),
}

impl Entries {
    /// Returns the next entries, or an empty list at the end.
    pub(super) async fn next_page(&mut self) -> Outcome<Vec<FileStatus>> {
        match self {
            Self::Cluster(listing) => Ok(listing.next_page().await?),
            Self::Local(entries) => Ok(std::mem::take(entries)),
        }
    }
}

impl FileSystem {
    /// Returns `scheme://authority`.
    pub(super) fn uri(&self) -> &str {
        match self {
            Self::Cluster(cluster) => &cluster.uri,
            Self::Local => "file://",
        }
    }

    /// Returns the base directory of relative paths.
    pub(super) fn home(&self) -> String {
        match self {
            Self::Cluster(cluster) => format!("/user/{}", cluster.ofs.client().caller().user),
            Self::Local => local::home(),
        }
    }

    /// Returns the status of `path`, or `None` if it does not exist.
    pub(super) async fn lookup(&self, path: &str) -> Outcome<Option<FileStatus>> {
        match self {
            Self::Cluster(cluster) => Ok(cluster.ofs.try_status(&cluster.path(path)?).await?),
            Self::Local => match local::status(path).await.map_err(BackendError::from) {
                Ok(mut status) => {
                    name_of(path).clone_into(&mut status.name);
                    Ok(Some(status))
                }
                Err(error) if error.is_missing() => Ok(None),
                Err(error) => Err(error),
            },
        }
    }

    pub(super) async fn list(&self, path: &str) -> Outcome<Entries> {
        match self {
            Self::Cluster(cluster) => {
                let listing = cluster.ofs.list(&cluster.path(path)?).await?;
                Ok(Entries::Cluster(Box::new(listing)))
            }
            Self::Local => Ok(Entries::Local(local::list(path).await?)),
        }
    }

    /// Opens a file for reading at `offset`.
    pub(super) async fn read(&self, path: &str, offset: u64) -> Outcome<Source> {
        match self {
            Self::Cluster(cluster) => {
                let (reader, length) = cluster.ofs.open(&cluster.path(path)?).await?;
                Ok(Box::pin(StreamReader::new(Box::pin(stream(
                    reader, offset, length,
                )))))
            }
            Self::Local => Ok(Box::pin(local::read(path, offset).await?)),
        }
    }

    /// Atomically creates a file with the content of `source`.
    pub(super) async fn write(&self, path: &str, source: Source, overwrite: bool) -> Outcome<()> {
        self.write_copy(path, (source, None), overwrite).await
    }

    /// Like [`write`](Self::write). In a cluster, the file admits no more users than the `source_mode` of its original.
    pub(super) async fn write_copy(
        &self,
        path: &str,
        (source, source_mode): (Source, Option<SourceMode>),
        overwrite: bool,
    ) -> Outcome<()> {
        match self {
            Self::Cluster(cluster) => {
                let new = NewFile {
                    overwrite,
                    replication: None,
                    source_mode,
                };
                cluster
                    .ofs
                    .create(&cluster.path(path)?, source, new)
                    .await?;
                Ok(())
            }
            Self::Local => Ok(local::write(Path::new(path), source, overwrite).await?),
        }
    }

    /// Like [`write`](Self::write), with the extents of a file in the same cluster. Returns false if the data must be copied.
    pub(super) async fn share(
        &self,
        path: &str,
        (system, from): (&Self, &str),
        overwrite: bool,
    ) -> Outcome<bool> {
        let (Self::Cluster(source), Self::Cluster(target)) = (system, self) else {
            return Ok(false);
        };
        if source.ofs.client().config().om != target.ofs.client().config().om {
            return Ok(false);
        }
        let new = NewFile {
            overwrite,
            replication: None,
            source_mode: None,
        };
        let (from, to) = (source.path(from)?, target.path(path)?);
        Ok(target.ofs.share(&from, &to, new).await?)
    }

    /// Creates a directory and any missing ancestors.
    pub(super) async fn mkdirs(&self, path: &str) -> Outcome<()> {
        match self {
            Self::Cluster(cluster) => Ok(cluster.ofs.mkdirs(&cluster.path(path)?).await?),
            Self::Local => Ok(tokio::fs::create_dir_all(path).await?),
        }
    }

    pub(super) async fn rename(&self, from: &str, to: &str) -> Outcome<()> {
        match self {
            Self::Cluster(cluster) => {
                let (from, to) = (cluster.path(from)?, cluster.path(to)?);
                Ok(cluster.ofs.rename(&from, &to).await?)
            }
            Self::Local => Ok(tokio::fs::rename(from, to).await?),
        }
    }

    /// Removes a file or directory. A directory must be empty unless `recursive` is set.
    pub(super) async fn delete(&self, path: &str, recursive: bool) -> Outcome<()> {
        match self {
            Self::Cluster(cluster) => {
                Ok(cluster.ofs.delete(&cluster.path(path)?, recursive).await?)
            }
            Self::Local => Ok(local::delete(path, recursive).await?),
        }
    }

    pub(super) async fn set_permission(&self, path: &str, mode: u32) -> Outcome<()> {
        match self {
            Self::Cluster(cluster) => {
                let path = cluster.path(path)?;
                Ok(cluster.ofs.set_permission(&path, mode).await?)
            }
            Self::Local => Ok(local::set_permission(path, mode).await?),
        }
    }

    pub(super) async fn set_owner(
        &self,
        path: &str,
        owner: Option<String>,
        group: Option<String>,
    ) -> Outcome<()> {
        match self {
            Self::Cluster(cluster) => {
                let path = cluster.path(path)?;
                Ok(cluster.ofs.set_owner(&path, owner, group).await?)
            }
            Self::Local => Ok(local::set_owner(path, owner, group).await?),
        }
    }

    pub(super) async fn set_times(&self, path: &str, times: Times) -> Outcome<()> {
        match self {
            Self::Cluster(cluster) => {
                Ok(cluster.ofs.set_times(&cluster.path(path)?, times).await?)
            }
            Self::Local => Ok(local::set_times(path, times).await?),
        }
    }

    /// Returns the total counts and sizes of the tree at `path`.
    pub(super) async fn summary(&self, path: &str) -> Outcome<ContentSummary> {
        match self {
            Self::Cluster(cluster) => Ok(cluster.ofs.content_summary(&cluster.path(path)?).await?),
            Self::Local => {
                let mut sum = ContentSummary::default();
                let mut todo = vec![path.to_owned()];
                sum.add(&local::status(path).await?);
                while let Some(dir) = todo.pop() {
                    for entry in local::list(&dir).await.unwrap_or_default() {
                        sum.add(&entry);
                        if entry.is_directory() {
                            todo.push(join(&dir, &entry.name));
                        }
                    }
                }
                Ok(sum)
            }
        }
    }
}

/// Streams a cluster file from `offset`. Fails with `UnexpectedEof` if it ends before `length`.
fn stream(
    reader: FileReader,
    offset: u64,
    length: u64,
) -> impl Stream<Item = std::io::Result<Bytes>> + Send {
    reader.will_read_to(length);
    let pieces = futures::stream::try_unfold((reader, offset), move |(reader, at)| async move {
        if at >= length {
            return Ok(None);
        }
        let want = usize::try_from(length - at)
            .unwrap_or(READ_SIZE)
            .min(READ_SIZE);
        let pieces = reader.read_pieces(at, want).await;
        let pieces = pieces.map_err(|error| std::io::Error::other(error.to_string()))?;
        let got: u64 = pieces.iter().map(|piece| piece.len() as u64).sum();
        if got == 0 {
            let text = format!("the file ended after {at} of {length} bytes");
            return Err(std::io::Error::new(std::io::ErrorKind::UnexpectedEof, text));
        }
        let pieces = futures::stream::iter(pieces.into_iter().map(Ok));
        Ok(Some((pieces, (reader, at + got))))
    });
    futures::TryStreamExt::try_flatten(pieces)
}
