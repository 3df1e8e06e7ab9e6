//! Streaming upload of a key, for callers that push data. The key is invisible until it is committed, and a dropped
//! upload leaves nothing behind.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use ozone_model::Redundancy;
use ozone_proto::namespace::{CommitRequest, Extent, InodeRef, WriteMode};
use ozone_proto::om::KeyArgs;
use ozone_proto::om::om_request::Body as Request;

use super::reservation::Reservation;
use super::{KeyName, Objects};
use crate::data::{FileWriter, inline_extents, uncommitted};
use crate::{ClientError, Result, Session, own_session};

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
    reservation: Option<Box<Reservation>>,
}

/// Durable data that is ready to be committed as a key.
#[derive(Debug)]
pub(super) struct FlushedUpload {
    /// The key's name and extents.
    pub(super) args: KeyArgs,
    /// Must outlive the commit, because dropping it releases the blocks.
    pub(super) writer: Option<FileWriter>,
    pub(super) reservation: Option<Box<Reservation>>,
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
            reservation: None,
        }
    }
}

impl Upload {
    /// Overrides the server's default permission bits.
    pub fn set_mode(&mut self, mode: u32) {
        self.args.mode = Some(mode);
    }

    /// Makes `session` the owner of the blocks and of the quota, unless they have one. The default is the client's own
    /// session, which expires during a pause of the process. The OM refuses the key once `session` has ended.
    pub fn set_session(&mut self, session: Arc<Session>) {
        self.args.session = Some(session.id());
        self.objects.session = Arc::new(Some(session).into());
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

    /// Reserves the quota for a key of `size` bytes in an object store, so that [`put`](Self::put) cannot exceed it. Returns
    /// false if the bucket has no quota. Fails with `QUOTA_EXCEEDED`, after which the bytes written so far can still be put.
    pub async fn reserve(&mut self, size: u64) -> Result<bool> {
        match self.reserve_in_session(size).await {
            Err(ClientError::SessionExpired) => self.reserve_in_session(size).await,
            reserved => reserved,
        }
    }

    /// Returns the reserved quota of a key that will not be put.
    pub async fn release(&mut self) {
        if let Some(reservation) = self.reservation.take() {
            reservation.release().await;
        }
    }

    async fn reserve_in_session(&mut self, size: u64) -> Result<bool> {
        let reservation = match &mut self.reservation {
            Some(reservation) if reservation.is_alive() => reservation,
            lost => {
                let session = own_session(&self.objects.session, &self.objects.namespace).await?;
                lost.insert(Reservation::new(&self.objects, session, &self.args).into())
            }
        };
        reservation.cover(size).await
    }

    /// Changes the key within its bucket.
    pub fn rename(&mut self, key: &str) {
        key.clone_into(&mut self.args.key_name);
    }

    pub(super) fn objects(&self) -> &Objects {
        &self.objects
    }

    /// Returns an empty upload of the same key, which takes over the reserved quota.
    pub(super) fn restart(&mut self) -> Self {
        let name = KeyName {
            volume: &self.args.volume_name,
            bucket: &self.args.bucket_name,
            key: &self.args.key_name,
        };
        if let Some(reservation) = &mut self.reservation {
            reservation.reassess();
        }
        Self {
            args: self.args.clone(),
            reservation: self.reservation.take(),
            ..self.objects.upload(name, self.replication)
        }
    }

    /// Returns the block writer to a caller that keeps the extents itself.
    pub(super) async fn block_writer(&mut self) -> Result<&mut FileWriter> {
        if self.writer.is_none() {
            Box::pin(self.open()).await?;
        }
        let writer = self.writer.as_mut().map(|(writer, _)| writer);
        writer.ok_or(ClientError::SessionExpired)
    }

    /// Returns the key with this content, and with the session that holds its blocks and its quota.
    pub(super) fn args_for(&self, size: u64, extents: Vec<Extent>) -> KeyArgs {
        let mut args = KeyArgs {
            data_size: Some(size),
            extents,
            session: self
                .args
                .session
                .or(self.writer.as_ref().map(|(_, session)| *session)),
            ..self.args.clone()
        };
        if let Some(reservation) = &self.reservation {
            reservation.attach(&mut args);
        }
        args
    }

    /// Records that a PutKey with the number `upload` has succeeded.
    pub(super) fn redeemed_by(&mut self, upload: Option<u64>) {
        if let Some(reservation) = self.reservation.take() {
            reservation.redeemed_by(upload);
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
        let mut args = KeyArgs {
            data_size: Some(self.size),
            extents,
            session,
            ..self.args
        };
        let reservation = self.reservation;
        if let Some(reservation) = &reservation {
            reservation.attach(&mut args);
        }
        Ok((
            self.objects,
            FlushedUpload {
                args,
                writer,
                reservation,
            },
        ))
    }
}

fn inline(parts: Vec<(u64, Bytes)>) -> Vec<Extent> {
    match parts.is_empty() {
        true => Vec::new(),
        false => inline_extents(parts),
    }
}
