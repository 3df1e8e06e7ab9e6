//! Streaming upload of a key, for callers that push data. The key is invisible until it is committed, and a dropped
//! upload leaves nothing behind.

use bytes::Bytes;
use futures::future::BoxFuture;
use ozone_model::Redundancy;
use ozone_proto::namespace::{CommitRequest, Extent, InodeRef, WriteMode};
use ozone_proto::om::KeyArgs;
use ozone_proto::om::om_request::Body as Request;

use super::{KeyName, Objects};
use crate::data::{FileWriter, inline_extents, uncommitted};
use crate::{Result, own_session};

/// A key that is being written.
#[derive(Debug)]
pub struct Upload {
    objects: Objects,
    args: KeyArgs,
    replication: Option<Redundancy>,
    /// Data that is buffered while the key still fits the inline limit.
    inline_parts: Vec<(u64, Bytes)>,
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
    pub(super) writer: Option<FileWriter>,
}

impl Objects {
    /// Starts the upload of a key.
    pub fn upload(&self, name: KeyName<'_>, replication: Option<Redundancy>) -> Upload {
        Upload {
            objects: self.clone(),
            args: name.args_with(replication),
            replication,
            inline_parts: Vec::new(),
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

    /// Declares the approximate offset of a part in its key, before any data is written. It affects only caching.
    pub fn set_stream_offset(&mut self, offset: u64) {
        self.stream_offset = offset;
    }

    /// Returns the number of bytes written.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Returns the number of bytes buffered in memory.
    pub fn pending(&self) -> usize {
        let inline_parts = self.inline_parts.iter().map(|(_, data)| data.len()).sum();
        let writer = self.writer.as_ref();
        writer.map_or(inline_parts, |(writer, _)| writer.pending())
    }

    /// Opens the block writer if `length` exceeds the inline limit, so that a missing bucket fails before any data is
    /// sent.
    pub async fn prepare(&mut self, length: u64) -> Result<()> {
        match self.writer.is_none() && length > self.objects.inline_limit as u64 {
            true => self.open().await,
            false => Ok(()),
        }
    }

    async fn open(&mut self) -> Result<()> {
        let (volume, bucket) = (&self.args.volume_name, &self.args.bucket_name);
        let (dir, encrypts) = self
            .objects
            .dir_for_key(volume, bucket, Some(&self.args.key_name), false)
            .await?;
        let session = own_session(&self.objects.session, &self.objects.namespace).await?;
        let data = &self.objects.data;
        let mut writer = data.waiting_writer(dir, &session, self.replication, encrypts);
        writer.set_stream_offset(self.stream_offset);
        self.writer = Some((writer, session.id()));
        Ok(())
    }

    /// Flushes the block writer to free its buffers.
    pub async fn drain(&mut self) -> Result<()> {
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
            self.size += data.len() as u64;
            if let Some((writer, _)) = &mut self.writer {
                return writer.write(at, data).await;
            }
            self.inline_parts.push((at, data));
            if self.size <= self.objects.inline_limit as u64 {
                return Ok(());
            }
            self.open().await?;
            for (at, data) in std::mem::take(&mut self.inline_parts) {
                if let Some((writer, _)) = &mut self.writer {
                    writer.write(at, data).await?;
                }
            }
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
        if let Some(writer) = written.writer {
            writer.close().await;
        }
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

    /// Flushes all data.
    pub(super) async fn finish(self) -> Result<(Objects, FlushedUpload)> {
        let (extents, session, writer) = match self.writer {
            Some((mut writer, session)) => {
                let mut extents = self.extents;
                extents.extend(writer.flush().await?);
                Box::pin(uncommitted::confirm(&mut writer, &extents)).await?;
                (extents, Some(session), Some(writer))
            }
            None => (inline(self.inline_parts), None, None),
        };
        let args = KeyArgs {
            data_size: Some(self.size),
            extents,
            session,
            ..self.args
        };

        Ok((self.objects, FlushedUpload { args, writer }))
    }
}

fn inline(parts: Vec<(u64, Bytes)>) -> Vec<Extent> {
    match parts.is_empty() {
        true => Vec::new(),
        false => inline_extents(parts),
    }
}
