//! Keys. A key is written as a whole and becomes visible atomically.

use bytes::Bytes;
use ozone_model::Redundancy;
use ozone_proto::hdds::KeyValue;
use ozone_proto::namespace::{Extent, SourceMode};
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::om::{
    CommitKeyRequest, CreateKeyRequest, DeleteKeyRequest, GetKeyInfoRequest, KeyArgs, KeyInfo,
    ListKeysRequest, PutKeyRequest, RenameKeyRequest,
};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::{Objects, Page, call, call_until_resolved, read_up_to};
use crate::data::{FileReader, FileWriter, inline_extents, uncommitted};
use crate::{ClientError, Result, own_session};

/// Bytes read from a source at a time.
const BUFFER_SIZE: usize = 1 << 20;

/// The full name of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyName<'a> {
    /// Volume name.
    pub volume: &'a str,
    /// Bucket name.
    pub bucket: &'a str,
    /// Path within the bucket.
    pub key: &'a str,
}

/// Options for a new key.
#[derive(Debug, Clone, Default)]
pub struct NewKey {
    /// Defaults to the bucket's replication.
    pub replication: Option<Redundancy>,
    /// Permission bits, or `None` for the server's default.
    pub mode: Option<u32>,
    /// Set if the content is a copy. The key then admits no more users than that source.
    pub source_mode: Option<SourceMode>,
    /// User-defined metadata.
    pub metadata: Vec<KeyValue>,
    /// Whether the OM refuses the commit with `KeyAlreadyExists` if the name is taken by then.
    pub if_absent: bool,
    /// The OM refuses the commit with `KeyNotFound` unless the key still has this `update_id`.
    pub if_generation: Option<u64>,
    /// With `if_generation`: the key must also be this object, and not another that was renamed onto it.
    pub if_object: Option<u64>,
    pub tags: Vec<KeyValue>,
    /// Stores even a small key in a block, so that the key has a location from the start.
    pub in_blocks: bool,
}

/// Written data that is ready to be committed.
#[derive(Debug, Default)]
struct Content {
    size: u64,
    extents: Vec<Extent>,
    /// The session that owns the blocks. `None` if all data is inline.
    session: Option<u64>,
    writer: Option<FileWriter>,
}

impl KeyName<'_> {
    /// Returns the arguments of a new key, for which `replication` overrides the bucket's.
    pub(super) fn args_with(&self, replication: Option<Redundancy>) -> KeyArgs {
        KeyArgs {
            r#type: replication.map(|it| it.kind().into()),
            factor: replication.map(|it| it.factor().into()),
            ec_replication_config: replication.and_then(Redundancy::ec_config),
            ..self.args()
        }
    }

    pub(super) fn args(&self) -> KeyArgs {
        KeyArgs {
            volume_name: self.volume.to_owned(),
            bucket_name: self.bucket.to_owned(),
            key_name: self.key.to_owned(),
            ..Default::default()
        }
    }
}

impl Objects {
    /// Stores all of `source` as a key and returns its size in bytes. The key replaces an existing one only after all
    /// data is durable.
    pub async fn put_key(
        &self,
        name: KeyName<'_>,
        source: impl AsyncRead + Unpin,
        new: NewKey,
    ) -> Result<u64> {
        self.store_key(name, source, new, None).await
    }

    /// Like [`put_key`](Self::put_key), for the content of `original`. The key gets its metadata, tags, encryption,
    /// checksum and part sizes.
    pub async fn put_copy(
        &self,
        name: KeyName<'_>,
        source: impl AsyncRead + Unpin,
        new: NewKey,
        original: &KeyInfo,
    ) -> Result<u64> {
        let new = NewKey {
            metadata: original.metadata.clone(),
            tags: original.tags.clone(),
            source_mode: super::data_copy::source_mode(original),
            ..new
        };
        let objects = self.encrypting_like(original.encryption());
        objects.store_key(name, source, new, Some(original)).await
    }

    async fn store_key(
        &self,
        name: KeyName<'_>,
        mut source: impl AsyncRead + Unpin,
        new: NewKey,
        original: Option<&KeyInfo>,
    ) -> Result<u64> {
        let args = KeyArgs {
            checksum: original.and_then(KeyInfo::checksum).cloned().map(Box::new),
            parts: original.map(KeyInfo::parts).unwrap_or_default().to_vec(),
            metadata: new.metadata.clone(),
            mode: new.mode,
            expected_data_generation: new
                .if_absent
                .then_some(super::s3::GENERATION_ABSENT)
                .or(new.if_generation),
            expected_object_id: new.if_object,
            copy_of: original.and_then(|it| super::data_copy::namesake(&it.key_name, it, name)),
            source_mode: new.source_mode,
            tags: new.tags.clone(),
            ..name.args_with(new.replication)
        };
        let inline_limit = if new.in_blocks { 0 } else { self.inline_limit };
        let head = read_up_to(&mut source, inline_limit + 1).await?;
        let is_inline = head.len() <= inline_limit;
        // PutKey takes one command instead of two. It knows no generations, and takes a trailing slash for a directory.
        if is_inline && new.if_generation.is_none() && !name.key.ends_with('/') {
            let mut upload = self.upload(name, new.replication);
            upload.write(head).await?;
            let (_, written) = Box::pin(upload.finish_in_group()).await?;
            let size = written.args.data_size();
            let key_args = KeyArgs {
                data_size: Some(size),
                extents: written.args.extents,
                session: written.args.session,
                ..args
            };
            match written.writer {
                // Its block must stay allocated while the command may apply.
                Some(_) => call_until_resolved!(self, PutKey, PutKey, PutKeyRequest { key_args }),
                None => call!(self, PutKey, PutKey, PutKeyRequest { key_args }),
            }?;
            return Ok(size);
        }
        let request = CreateKeyRequest {
            key_args: args.clone(),
            ..Default::default()
        };
        let opened = call!(self, CreateKeyRequest, CreateKeyResponse, request)?;
        let mut content = match is_inline {
            true => Content::inline(head),
            false => self.write_blocks(name, head.chain(source), &new).await?,
        };
        let request = CommitKeyRequest {
            key_args: content.describe(args),
            client_id: opened.id(),
            ..Default::default()
        };
        let committed = call!(self, CommitKeyRequest, CommitKeyResponse, request);
        if let Some(writer) = content.writer {
            writer.close().await;
        }
        committed.map(|_| content.size)
    }

    /// Returns a key's metadata and a reader for its content.
    pub async fn get_key(&self, name: KeyName<'_>) -> Result<(KeyInfo, FileReader)> {
        let mut info = self.key_info(name).await?;
        let missing = || ClientError::protocol("OM", "key info has no inode");
        let inode = info.inode.take().ok_or_else(missing)?;
        let reader = self.data.key_reader(inode.clone(), None, &self.session)?;
        info.inode = Some(inode);
        Ok((info, reader))
    }

    /// Returns a key's metadata.
    pub async fn key_info(&self, name: KeyName<'_>) -> Result<KeyInfo> {
        let request = GetKeyInfoRequest {
            key_args: name.args(),
            ..Default::default()
        };
        let response = call!(self, GetKeyInfoRequest, GetKeyInfoResponse, request)?;
        let missing = || ClientError::protocol("OM", "missing key info");
        response.key_info.ok_or_else(missing)
    }

    /// Lists keys, sorted by name. Also returns whether more follow.
    pub async fn list_keys(
        &self,
        volume: &str,
        bucket: &str,
        page: &Page,
    ) -> Result<(Vec<KeyInfo>, bool)> {
        let request = ListKeysRequest {
            volume_name: volume.to_owned(),
            bucket_name: bucket.to_owned(),
            start_key: Some(page.start.clone()),
            prefix: Some(page.prefix.clone()),
            count: (page.limit > 0).then_some(page.limit as i32),
        };
        let response = call!(self, ListKeysRequest, ListKeysResponse, request)?;
        let more = response.is_truncated();
        Ok((response.key_info, more))
    }

    /// Removes a key.
    pub async fn delete_key(&self, name: KeyName<'_>) -> Result<()> {
        let request = DeleteKeyRequest {
            key_args: name.args(),
            holders: None,
            as_object: None,
        };
        call!(self, DeleteKeyRequest, DeleteKeyResponse, request).map(drop)
    }

    /// Removes a key, recursively if it is a directory.
    pub async fn delete_tree(&self, name: KeyName<'_>) -> Result<()> {
        let mut key_args = name.args();
        key_args.recursive = Some(true);
        let request = DeleteKeyRequest {
            key_args,
            holders: None,
            as_object: None,
        };
        call!(self, DeleteKeyRequest, DeleteKeyResponse, request).map(drop)
    }

    /// Renames a key within its bucket.
    pub async fn rename_key(&self, name: KeyName<'_>, to: &str) -> Result<()> {
        let request = RenameKeyRequest {
            key_args: name.args(),
            to_key_name: to.to_owned(),
            update_id: None,
        };
        call!(self, RenameKeyRequest, RenameKeyResponse, request).map(drop)
    }

    async fn write_blocks(
        &self,
        name: KeyName<'_>,
        mut source: impl AsyncRead + Unpin,
        new: &NewKey,
    ) -> Result<Content> {
        let (dir, encrypts) = self
            .dir_for_key(name.volume, name.bucket, Some(name.key), true)
            .await?;
        let session = own_session(&self.session, &self.namespace).await?;
        let mut writer = self
            .data
            .waiting_writer(dir, &session, new.replication, encrypts);
        match copy(&mut writer, &mut source, new).await {
            Ok((size, extents)) => Ok(Content {
                size,
                extents,
                session: Some(session.id()),
                writer: Some(writer),
            }),
            Err(error) => {
                writer.close().await;
                Err(error)
            }
        }
    }
}

impl Content {
    /// Moves the size and the extents into the arguments of the commit.
    fn describe(&mut self, args: KeyArgs) -> KeyArgs {
        KeyArgs {
            data_size: Some(self.size),
            extents: std::mem::take(&mut self.extents),
            session: self.session,
            ..args
        }
    }

    fn inline(data: Bytes) -> Self {
        Self {
            size: data.len() as u64,
            extents: match data.is_empty() {
                true => Vec::new(),
                false => inline_extents(vec![(0, data)]),
            },
            ..Default::default()
        }
    }
}

/// Writes all of `source`. Returns the size and the extents.
async fn copy(
    writer: &mut FileWriter,
    source: &mut (impl AsyncRead + Unpin),
    new: &NewKey,
) -> Result<(u64, Vec<Extent>)> {
    let mut size = 0;
    let mut data = read_up_to(source, BUFFER_SIZE).await?;
    while !data.is_empty() {
        let length = data.len() as u64;
        writer.write(size, data).await?;
        size += length;
        data = read_up_to(source, BUFFER_SIZE).await?;
    }
    if new.in_blocks {
        writer.avoid_inline();
    }
    let extents = writer.flush().await?;
    Box::pin(uncommitted::confirm(writer, &extents)).await?;
    Ok((size, extents))
}
