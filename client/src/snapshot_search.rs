//! Finds a file or directory of the live tree in snapshots, where it may have another path.

use std::collections::HashMap;

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use ozone_common::escape;
use ozone_proto::namespace::{DirRef, Inode, InodeKind, InodeRef, InodeRow};

use crate::namespace::{ROOT, dir_of, location_of, snapshots_of};
use crate::objects::KeyName;
use crate::{ClientError, Namespace, Result};

/// Snapshots per request.
const PAGE: u32 = 1000;
/// The snapshots that are searched at a time. Each takes a request for every directory of the path.
const PARALLEL_SEARCHES: usize = 16;

/// One name of a path in the live tree.
#[derive(Debug, Clone)]
pub struct Step {
    name: Bytes,
    /// `None` if the name does not exist, or is a key of an object store.
    object_id: Option<u64>,
}

/// One content that a file has had.
#[derive(Debug, Clone)]
pub struct FileVersion {
    /// A key of the bucket that has this content: in the oldest of `snapshots`, or else the live key.
    pub key: String,
    /// The attributes of that key.
    pub row: InodeRow,
    /// The names of the snapshots with this content, oldest first.
    pub snapshots: Vec<String>,
    /// Whether the live file has this content.
    pub is_current: bool,
}

/// Turns the error for a missing name, inode or snapshot into `None`.
fn existing<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if matches!(error.errno(), libc::ENOENT | libc::ESTALE | libc::ENOTDIR) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}

/// Treats an inode that the caller may not reach as missing.
pub fn unless_denied<T>(result: Result<Option<T>>) -> Result<Option<T>> {
    match result {
        Err(error) if matches!(error.errno(), libc::EACCES | libc::EPERM) => Ok(None),
        result => result,
    }
}

/// Runs the searches of several snapshots side by side, and yields their results in order.
pub fn in_parallel<F: Future>(searches: Vec<F>) -> impl Stream<Item = F::Output> {
    stream::iter(searches).buffered(PARALLEL_SEARCHES)
}

fn name_of(inode: &Inode) -> Result<String> {
    Ok(String::from_utf8_lossy(&location_of(inode)?.name).into_owned())
}

impl Namespace {
    /// Returns the roots of all snapshots of the bucket, sorted by name. Needs the right to list `dir`.
    pub async fn snapshot_roots(&self, dir: DirRef) -> Result<Vec<Inode>> {
        let (mut roots, mut after) = (Vec::new(), Bytes::new());
        loop {
            let (page, more) = self.read_dir(snapshots_of(dir), &after, PAGE).await?;
            roots.extend(page);
            match roots.last().filter(|_| more) {
                Some(last) => after = location_of(last)?.name.clone(),
                None => return Ok(roots),
            }
        }
    }

    /// Returns the path from the bucket's root to a live directory.
    pub async fn steps_to(&self, dir: DirRef) -> Result<Vec<Step>> {
        let (mut steps, mut id) = (Vec::new(), dir.parent_id);
        while id != dir.bucket_id {
            let location = self.locate(id).await?;
            steps.push(Step {
                name: location.name,
                object_id: Some(id),
            });
            let parent = location.dir.filter(|it| it.bucket_id == dir.bucket_id);
            id = parent
                .ok_or_else(|| ClientError::protocol("OM", "a directory is outside of its bucket"))?
                .parent_id;
        }
        steps.reverse();
        Ok(steps)
    }

    /// Returns the inodes from the `root` of a snapshot down to the one with this id, both included.
    pub async fn path_by_id(&self, root: &Inode, mut object_id: u64) -> Result<Option<Vec<Inode>>> {
        let (top, mut path) = (dir_of(root)?, Vec::new());
        while object_id != top.bucket_id {
            let unnamed = InodeRef {
                dir: Some(top),
                name: Bytes::new(),
                object_id,
            };
            let Some(found) = existing(self.get_attr(unnamed).await)? else {
                return Ok(None);
            };
            let location = location_of(&found)?;
            // The file was unlinked but open, or the OM is too old to return locations.
            let Some(parent) = location.dir.filter(|_| !location.name.is_empty()) else {
                return Ok(None);
            };
            object_id = parent.parent_id;
            path.push(found);
        }
        path.push(root.clone());
        path.reverse();
        Ok(Some(path))
    }

    /// Like [`path_by_id`](Self::path_by_id) for the last of `steps` that the snapshot has, and continues from there by
    /// name. It thus follows renames, and finds the predecessor of a replaced file or directory.
    pub async fn path_by_steps(&self, root: &Inode, steps: &[Step]) -> Result<Option<Vec<Inode>>> {
        let (mut path, mut rest) = (vec![root.clone()], steps);
        for (at, step) in steps.iter().enumerate().rev() {
            if let Some(id) = step.object_id
                && let Some(found) = self.path_by_id(root, id).await?
            {
                (path, rest) = (found, &steps[at + 1..]);
                break;
            }
        }
        for step in rest {
            let dir = dir_of(path.last().unwrap_or(root))?;
            match existing(self.lookup(dir, &step.name).await)? {
                Some(found) => path.push(found),
                None => return Ok(None),
            }
        }
        Ok(Some(path))
    }

    /// Returns the distinct contents of a file in the snapshots that the caller may search and in the live tree, oldest
    /// first. The file need not exist any more.
    pub async fn file_versions(&self, key: KeyName<'_>) -> Result<Vec<FileVersion>> {
        let (steps, dir, live) = self.walk_key(key).await?;
        let mut roots = self.snapshot_roots(dir).await?;
        roots.sort_by_key(|root| root.snapshot);
        let searches = roots.iter().map(|root| self.path_by_steps(root, &steps));
        let paths: Vec<_> = in_parallel(searches.collect()).collect().await;
        let mut found = Vec::new();
        for (root, path) in roots.iter().zip(paths) {
            if let Some(mut path) = unless_denied(path)? {
                let names = path.iter().map(name_of).collect::<Result<Vec<_>>>()?;
                found.push((
                    format!(".snapshot/{}", names.join("/")),
                    Some(name_of(root)?),
                    path.pop(),
                ));
            }
        }
        found.push((key.key.to_owned(), None, live));
        let (mut versions, mut positions) = (Vec::new(), HashMap::new());
        for (key, snapshot, inode) in found {
            let Some(row) = inode
                .and_then(|it| it.row)
                .filter(|it| it.kind() != InodeKind::Directory)
            else {
                continue;
            };
            let at = *positions
                .entry((row.first_id(), row.data_version, row.size))
                .or_insert(versions.len());
            if at == versions.len() {
                versions.push(FileVersion {
                    key,
                    row,
                    snapshots: Vec::new(),
                    is_current: false,
                });
            }
            versions[at].is_current = snapshot.is_none();
            versions[at].snapshots.extend(snapshot);
        }
        Ok(versions)
    }

    /// Returns the path of a live key, the last directory on it that exists, and the key's inode.
    async fn walk_key(&self, key: KeyName<'_>) -> Result<(Vec<Step>, DirRef, Option<Inode>)> {
        let volume = self.lookup(ROOT, key.volume.as_bytes()).await?;
        let bucket = self
            .lookup_bucket(dir_of(&volume)?, key.bucket.as_bytes())
            .await?;
        let mut dir = dir_of(&bucket)?;
        let is_tree = !dir.is_object_store();
        let (mut steps, mut last) = (Vec::new(), Some(bucket));
        for name in key
            .key
            .split(|c| is_tree && c == '/')
            .filter(|name| !name.is_empty())
        {
            let name = match is_tree {
                true => escape::from_text(name.as_bytes()),
                false => name.as_bytes().into(),
            };
            let is_directory = |it: &Inode| {
                it.row
                    .as_ref()
                    .is_some_and(|row| row.kind() == InodeKind::Directory)
            };
            if let Some(parent) = last.take().filter(is_directory) {
                dir = dir_of(&parent)?;
                last = existing(self.lookup(dir, &name).await)?;
            }
            let row = last
                .as_ref()
                .filter(|_| is_tree)
                .and_then(|it| it.row.as_ref());
            steps.push(Step {
                name: Bytes::copy_from_slice(&name),
                object_id: row.map(|it| it.object_id),
            });
        }
        Ok((steps, dir, last))
    }
}
