//! Streaming upload of a key, for callers that push data. The key is invisible until it is committed, and a dropped
//! upload leaves nothing behind.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use ozone_model::Redundancy;
use ozone_proto::namespace::{CommitRequest, Extent, InodeRef, WriteMode};
use ozone_proto::om::KeyArgs;
use ozone_proto::om::om_request::Body as Request;

use super::{KeyName, Objects};
use crate::data::group_commit::{
    Destination, InlineLoad, SMALL_UPLOAD_BYTES, Scope, SharedWriter, Stored,
};
use crate::data::{FileWriter, inline_extents, uncommitted};
use crate::{Result, own_session};

/// A key that is being written.
#[derive(Debug)]
pub struct Upload {
    objects: Objects,
    args: KeyArgs,
    replication: Option<Redundancy>,
    /// All data, until the upload has a writer of its own. It is a copy, because each tiny piece could keep a whole
    /// receive buffer in memory, before any check of the caller's rights.
    buffered: BytesMut,
    size: u64,
    stream_offset: u64,
    writer: Option<(FileWriter, u64)>,
    /// Extents that are durable already.
    extents: Vec<Extent>,
}

/// Durable data that is ready to be committed as a key.
#[derive(Debug)]
pub(super) struct FlushedUpload {
    /// The key's name and extents.
    pub(super) args: KeyArgs,
    /// Must outlive the commit, because dropping it releases the blocks.
    pub(super) writer: Option<SharedWriter>,
    /// Counts until the commit has ended.
    pub(super) load: Option<InlineLoad>,
}

impl Objects {
    /// Starts the upload of a key.
    pub fn upload(&self, name: KeyName<'_>, replication: Option<Redundancy>) -> Upload {
        Upload {
            objects: self.clone(),
            args: name.args_with(replication),
            replication,
            buffered: BytesMut::new(),
            size: 0,
            stream_offset: 0,
            writer: None,
            extents: Vec::new(),
        }
    }
}

impl Upload {
    /// Overrides the server's default permission bits.
    pub fn set_mode(&mut self, mode: u32) {
        self.args.mode = Some(mode);
    }

    /// Declares the approximate offset of a part in its key, before any data is written. It affects caching, and
    /// bounds the extents of the key.
    pub fn set_stream_offset(&mut self, offset: u64) {
        self.stream_offset = offset;
    }

    /// Returns the number of bytes written.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Returns the number of bytes buffered in memory.
    pub fn pending(&self) -> usize {
        let writer = self.writer.as_ref();
        writer.map_or(self.size as usize, |(writer, _)| writer.pending())
    }

    /// Opens the block writer if `length` bytes are too many to buffer, so that a missing bucket fails before any data
    /// is sent.
    pub async fn prepare(&mut self, length: u64) -> Result<()> {
        // A group has one secret, which no key of a single caller's choice could protect.
        let may_share = length < SMALL_UPLOAD_BYTES && !self.objects.requests_encryption();
        match self.lacks_block(length) && !may_share {
            true => self.open().await,
            false => Ok(()),
        }
    }

    /// Whether `length` bytes exceed the inline limit, and the upload has no writer.
    fn lacks_block(&self, length: u64) -> bool {
        self.writer.is_none() && length > self.objects.inline_limit as u64
    }

    /// Returns the lookup of the bucket. It fails unless the caller may write the key.
    fn destination(&self) -> BoxFuture<'static, Result<Destination>> {
        let (objects, args) = (self.objects.clone(), &self.args);
        let [volume, bucket, key] =
            [&args.volume_name, &args.bucket_name, &args.key_name].map(String::clone);
        Box::pin(async move {
            let (dir, encrypts) = objects
                .dir_for_key(&volume, &bucket, Some(&key), false)
                .await?;
            let session = own_session(&objects.session, &objects.namespace).await?;
            Ok(Destination {
                dir,
                encrypts,
                session,
            })
        })
    }

    /// Moves the buffered data to a writer of this upload alone.
    async fn open(&mut self) -> Result<()> {
        let Destination {
            dir,
            encrypts,
            session,
        } = self.destination().await?;
        let data = &self.objects.data;
        let mut writer = data.waiting_writer(dir, &session, self.replication, encrypts);
        writer.set_stream_offset(self.stream_offset);
        let (writer, _) = self.writer.insert((writer, session.id()));
        let buffered = std::mem::take(&mut self.buffered).freeze();
        if !buffered.is_empty() {
            writer.write(0, buffered).await?;
        }
        Ok(())
    }

    /// Stores the data to free its buffers, unless all of it fits the inline limit.
    pub async fn drain(&mut self) -> Result<()> {
        if self.lacks_block(self.size) {
            self.open().await?;
        }
        if let Some((writer, _)) = &mut self.writer {
            self.extents.extend(writer.flush().await?);
        }
        Ok(())
    }

    /// Appends data. Waits while the write window is full.
    pub fn write(&mut self, data: Bytes) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if data.is_empty() {
                return Ok(());
            }
            let at = self.size;
            self.prepare(at + data.len() as u64).await?;
            self.size += data.len() as u64;
            if let Some((writer, _)) = &mut self.writer {
                return writer.write(at, data).await;
            }
            self.buffered.extend_from_slice(&data);
            Ok(())
        })
    }

    /// Commits the data as a whole at the end of `file`, wherever that is by now, instead of as a new key.
    pub async fn append_to(self, file: InodeRef) -> Result<()> {
        if self.size == 0 {
            return Ok(());
        }
        let (objects, written) = self.finish().await?;
        let request = CommitRequest {
            r#ref: Some(file),
            session: written.args.session(),
            extents: written.args.extents,
            mode: WriteMode::Append.into(),
            ..Default::default()
        };
        let committed = objects.call_until_resolved(Request::Commit(request)).await;
        drop(written.writer);
        committed.map(drop)
    }

    /// Fails if the caller may not write the key, without writing anything.
    pub async fn check(&mut self) -> Result<()> {
        let KeyArgs {
            volume_name,
            bucket_name,
            key_name,
            ..
        } = &self.args;
        self.objects
            .dir_for_key(volume_name, bucket_name, Some(key_name), false)
            .await
            .map(drop)
    }

    /// Flushes all data to blocks of this upload alone.
    pub(super) async fn finish(mut self) -> Result<(Objects, FlushedUpload)> {
        self.drain().await?;
        let Some((mut writer, session)) = self.writer.take() else {
            return Ok(self.flushed(None));
        };
        let extents = std::mem::take(&mut self.extents);
        Box::pin(uncommitted::confirm(&mut writer, &extents)).await?;
        let writer = Arc::new(writer.into());
        Ok(self.flushed(Some(Stored {
            extents,
            session,
            writer,
        })))
    }

    /// Like [`finish`](Self::finish), but a small upload shares its block with concurrent ones.
    pub(super) async fn finish_in_group(mut self) -> Result<(Objects, FlushedUpload)> {
        if self.writer.is_some() || self.size == 0 {
            return Box::pin(self.finish()).await;
        }
        let (user, remote, mut claims) = self.objects.identity();
        // The facts hold the digest of the body, so no two signed uploads would share a group. Each commit has its own.
        claims.facts = None;
        let scope = Scope {
            identity: (user, remote, claims),
            volume: self.args.volume_name.clone(),
            bucket: self.args.bucket_name.clone(),
            replication: self.replication,
        };
        let data = &self.objects.data;
        let may_be_inline = !self.lacks_block(self.size);
        let load = may_be_inline.then(|| data.count_inline(scope.clone(), self.buffered.len()));
        let mut stored = None;
        if load.as_ref().is_none_or(|it| it.is_busy) && !self.objects.requests_encryption() {
            let content = std::mem::take(&mut self.buffered).freeze();
            let storing = data.store_in_group(scope, &content, self.destination());
            stored = match &load {
                Some(load) => load.await_group(storing).await,
                None => storing.await.transpose()?,
            };
            if stored.is_none() {
                self.buffered.extend_from_slice(&content);
            }
        }
        let (objects, flushed) = match stored {
            Some(_) => self.flushed(stored),
            None => Box::pin(self.finish()).await?,
        };
        Ok((objects, FlushedUpload { load, ..flushed }))
    }

    /// Without `stored`, the data is inline.
    fn flushed(self, stored: Option<Stored>) -> (Objects, FlushedUpload) {
        let (extents, session, writer) = match stored {
            Some(it) => (it.extents, Some(it.session), Some(it.writer)),
            None => (inline(self.buffered), None, None),
        };
        let args = KeyArgs {
            data_size: Some(self.size),
            extents,
            session,
            ..self.args
        };
        (
            self.objects,
            FlushedUpload {
                args,
                writer,
                load: None,
            },
        )
    }
}

fn inline(data: BytesMut) -> Vec<Extent> {
    match data.is_empty() {
        true => Vec::new(),
        false => inline_extents(vec![(0, data.freeze())]),
    }
}
