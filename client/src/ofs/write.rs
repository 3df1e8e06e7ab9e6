//! Atomic file creation and append.

use std::sync::Arc;

use bytes::Bytes;
use ozone_model::Redundancy;
use ozone_proto::namespace::{CommitRequest, Inode, WriteMode};
use tokio::io::AsyncRead;

use super::error::{OfsError, Result};
use super::path::{Level, OfsPath};
use super::{Ofs, key_name};
use crate::namespace::{dir_of, location_of};
use crate::objects::{NewCopy, NewKey};
use crate::{FileWriter, Session};

/// Options for a new file.
#[derive(Debug, Clone, Default)]
pub struct NewFile {
    /// Whether to replace an existing file.
    pub overwrite: bool,
    /// Defaults to the bucket's replication.
    pub replication: Option<Redundancy>,
}

/// Appends to a file. The data is invisible until `close`.
#[derive(Debug)]
pub struct Appender {
    ofs: Ofs,
    inode: Inode,
    /// Bytes written so far.
    size: u64,
    writer: FileWriter,
    session: Arc<Session>,
}

impl Ofs {
    /// Creates a file from `source`, with any missing parent directories, and returns its size. The file appears once
    /// all data is durable. Until then, and after a failure, an existing file is unchanged.
    pub async fn create(
        &self,
        path: &OfsPath,
        source: impl AsyncRead + Unpin,
        new: NewFile,
    ) -> Result<u64> {
        self.check_target(path, &new).await?;
        let key = path.key();
        let options = NewKey {
            replication: new.replication,
            if_absent: !new.overwrite,
            ..Default::default()
        };
        let objects = self.client.objects();
        Ok(objects
            .put_key(key_name(path, &key), source, options)
            .await?)
    }

    /// Like [`create`](Self::create), with the extents of the file `from`. Returns false, and changes nothing, if the
    /// caller has to read and write the data instead.
    pub async fn share(&self, from: &OfsPath, to: &OfsPath, new: NewFile) -> Result<bool> {
        self.check_target(to, &new).await?;
        let options = NewCopy {
            replication: new.replication,
            if_absent: !new.overwrite,
            with_metadata: false,
        };
        let (source, target) = (from.key(), to.key());
        let (from, to) = (key_name(from, &source), key_name(to, &target));
        Ok(self.client.objects().share_key(from, to, options).await?)
    }

    async fn check_target(&self, path: &OfsPath, new: &NewFile) -> Result<()> {
        if path.level() != Level::Key {
            return Err(OfsError::Refused(
                "Cannot create file under root or volume.",
            ));
        }
        if path.is_snapshot_path() {
            return Err(OfsError::ReadOnly);
        }
        if let Some(found) = self.try_status(path).await? {
            match found.is_directory() {
                true => return Err(OfsError::IsADirectory),
                false if !new.overwrite => return Err(OfsError::Exists),
                false => {}
            }
        }
        Ok(())
    }

    /// Opens a file for appending.
    pub async fn append(&self, path: &OfsPath) -> Result<Appender> {
        if path.is_snapshot_path() {
            return Err(OfsError::ReadOnly);
        }
        let status = self.status(path).await?;
        let inode = match (status.kind, status.inode) {
            (super::Kind::File, Some(inode)) => inode,
            (super::Kind::Directory, _) => return Err(OfsError::IsADirectory),
            _ => return Err(OfsError::Refused("Is not a regular file")),
        };
        let within = self.inode(&path.bucket_path()).await?;
        let session = self.client.session().await?;
        let writer = self.client.data().writer(dir_of(&within)?, &session);
        Ok(Appender {
            ofs: self.clone(),
            inode,
            size: 0,
            writer,
            session,
        })
    }
}

impl Appender {
    /// Adds data to the pending append.
    pub async fn write(&mut self, data: Bytes) -> Result<()> {
        let at = self.size;
        self.size += data.len() as u64;
        Ok(self.writer.write(at, data).await?)
    }

    /// Makes the bytes durable and appends them as a whole, after the appends that other clients made meanwhile.
    pub async fn close(mut self) -> Result<()> {
        let outcome = self.commit().await;
        self.writer.close().await;
        outcome
    }

    async fn commit(&mut self) -> Result<()> {
        let extents = self.writer.flush().await?;
        if extents.is_empty() {
            return Ok(());
        }
        let request = CommitRequest {
            r#ref: Some(location_of(&self.inode)?.clone()),
            extents,
            session: self.session.id(),
            mode: WriteMode::Append.into(),
            ..Default::default()
        };
        self.ofs.client.namespace().commit(request).await?;
        Ok(())
    }
}
