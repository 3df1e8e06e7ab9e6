//! Changes of content: atomic creation, append, truncation and concatenation.

use ozone_model::{PosixAcl, Redundancy, acl};
use ozone_proto::namespace::{Inode, InodeRef, SetAttrRequest, SourceMode};
use ozone_proto::om::{KeyInfo, Status};
use tokio::io::AsyncRead;

use super::error::{OfsError, Result};
use super::path::{Level, OfsPath};
use super::{Ofs, key_name};
use crate::namespace::location_of;
use crate::objects::{CopyFrom, NewCopy, NewKey, S3Key, Upload};

/// Options for a new file.
#[derive(Debug, Clone, Default)]
pub struct NewFile {
    /// Whether to replace an existing file.
    pub overwrite: bool,
    /// Defaults to the bucket's replication.
    pub replication: Option<Redundancy>,
    /// As in a [`NewKey`].
    pub source_mode: Option<SourceMode>,
}

/// The permission bits of a new file or directory.
#[derive(Debug, Clone, Copy)]
pub struct NewMode {
    /// The requested bits.
    pub bits: u32,
    /// The bits to clear, unless the parent has a default ACL.
    pub umask: u32,
}

/// The data of a new file or of an append. It is invisible until `close`, and a dropped stream leaves nothing.
#[derive(Debug)]
pub struct OutputStream {
    upload: Upload,
    target: Target,
}

#[derive(Debug)]
enum Target {
    NewFile { overwrite: bool },
    EndOf(InodeRef),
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
            source_mode: new.source_mode,
            ..Default::default()
        };
        let objects = self.client.objects();
        Ok(objects
            .put_key(key_name(path, &key), source, options)
            .await?)
    }

    /// Like [`create`](Self::create), with the extents of the file `from`. Returns false, and changes nothing, if the
    /// caller has to read and write the data instead. That never applies to a copy onto itself.
    pub async fn share(&self, from: &OfsPath, to: &OfsPath, new: NewFile) -> Result<bool> {
        self.check_target(to, &new).await?;
        let options = NewCopy {
            replication: new.replication,
            if_absent: !new.overwrite,
            with_metadata: false,
        };
        let (source, target) = (from.key(), to.key());
        let (from, to) = (key_name(from, &source), key_name(to, &target));
        let objects = self.client.objects();
        if objects.share_key(from, to, options).await? {
            return Ok(true);
        }
        if !new.overwrite || source != target {
            return Ok(false);
        }
        let place = |it: KeyInfo| it.inode?.r#ref;
        let replaced = match objects.key_info(to).await {
            // The caller has read the source, so this is another file.
            Err(error)
                if error.is_missing_right() || error.om_status() == Some(Status::KeyNotFound) =>
            {
                return Ok(false);
            }
            found => place(found?),
        };
        if place(objects.key_info(from).await?).map(|it| it.dir) != replaced.map(|it| it.dir) {
            return Ok(false);
        }
        // The caller's upload would count as a replacement, which may drop the writes of a mount.
        let itself = CopyFrom {
            name: from,
            etag: None,
            replace_metadata: true,
            replace_tags: true,
        };
        Box::pin(objects.copy_data(itself, to, S3Key::default(), new.replication)).await?;
        Ok(true)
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

    /// Like [`create`](Self::create), for a caller that pushes the data. Without `make_parents`, the parent must exist. A
    /// replaced file keeps its mode.
    pub async fn create_stream(
        &self,
        path: &OfsPath,
        new: NewFile,
        mode: Option<NewMode>,
        make_parents: bool,
    ) -> Result<OutputStream> {
        self.check_target(path, &new).await?;
        let parent = match self.status(&path.parent()).await {
            Err(OfsError::NotFound) if make_parents => {
                self.mkdirs(&path.parent()).await?;
                self.status(&path.parent()).await?
            }
            found => found?,
        };
        if !parent.is_directory() {
            return Err(OfsError::NotADirectory);
        }
        let mut upload = self
            .client
            .objects()
            .upload(key_name(path, &path.key()), new.replication);
        if let Some(NewMode { bits, umask }) = mode {
            let inherits = parent
                .row()
                .is_some_and(|row| row.acl(acl::DEFAULT).is_some());
            upload.set_mode(if inherits { bits } else { bits & !umask });
        }
        Ok(OutputStream {
            upload,
            target: Target::NewFile {
                overwrite: new.overwrite,
            },
        })
    }

    /// Opens a file for appending. The stream follows the file if it is renamed.
    pub async fn append(&self, path: &OfsPath) -> Result<OutputStream> {
        self.append_to(path, &self.writable_file(path).await?)
    }

    /// Like [`append`](Self::append), for the file with the [id](OutputStream::file_id) of an earlier stream of `path`.
    pub async fn append_again(&self, path: &OfsPath, object_id: u64) -> Result<OutputStream> {
        match self.append(path).await {
            Ok(stream) if stream.file_id() == Some(object_id) => return Ok(stream),
            Ok(_) | Err(OfsError::NotFound) => {}
            Err(error) => return Err(error),
        }
        // The OM finds a renamed file by its id.
        let renamed = InodeRef {
            dir: Some(self.dir(&path.bucket_path()).await?),
            name: path.stored_name(),
            object_id,
        };
        self.append_to(path, &self.client.namespace().get_attr(renamed).await?)
    }

    fn append_to(&self, path: &OfsPath, file: &Inode) -> Result<OutputStream> {
        let replication = file.row.as_ref().and_then(|row| row.replication);
        let replication = replication.map(|it| Redundancy::of_row(Some(it)));
        Ok(OutputStream {
            upload: self
                .client
                .objects()
                .encrypting_like(file.row.as_ref().and_then(|row| row.encryption.as_deref()))
                .upload(key_name(path, &path.key()), replication),
            target: Target::EndOf(location_of(file)?.clone()),
        })
    }

    /// Shortens a file to `length` bytes.
    pub async fn truncate(&self, path: &OfsPath, length: u64) -> Result<()> {
        let file = self.writable_file(path).await?;
        let size = file.row.as_ref().map_or(0, |row| row.size);
        if length > size {
            return Err(OfsError::Invalid(format!(
                "Cannot truncate {size} bytes to the larger size {length}"
            )));
        }
        self.set_on(
            &file,
            SetAttrRequest {
                size: Some(length),
                ..Default::default()
            },
        )
        .await
    }

    /// Moves the content of `sources` to the end of `target` and removes them, atomically. No block is copied.
    pub async fn concat(&self, target: &OfsPath, sources: &[OfsPath]) -> Result<()> {
        let target = location_of(&self.writable_file(target).await?)?.clone();
        let mut files = Vec::new();
        for source in sources {
            let file = location_of(&self.writable_file(source).await?)?.clone();
            if files.contains(&file) {
                return Err(OfsError::Invalid(format!("{source} is named twice")));
            }
            files.push(file);
        }
        Ok(self.client.namespace().concat(target, files).await?)
    }

    async fn writable_file(&self, path: &OfsPath) -> Result<Inode> {
        if path.is_snapshot_path() {
            return Err(OfsError::ReadOnly);
        }
        self.file(path).await
    }
}

impl OutputStream {
    /// Returns the upload that takes the data.
    pub fn upload(&mut self) -> &mut Upload {
        &mut self.upload
    }

    /// Returns the object id of the file that an append extends.
    pub fn file_id(&self) -> Option<u64> {
        match &self.target {
            Target::NewFile { .. } => None,
            Target::EndOf(file) => Some(file.object_id),
        }
    }

    /// Makes the data durable and visible as a whole. An append follows those that other clients have made meanwhile.
    pub async fn close(self) -> Result<()> {
        match self.target {
            Target::NewFile { overwrite } => {
                let key = S3Key {
                    if_absent: !overwrite,
                    ..S3Key::default()
                };
                Ok(self.upload.put(key).await.map(drop)?)
            }
            Target::EndOf(file) => Ok(self.upload.append_to(file).await?),
        }
    }
}
