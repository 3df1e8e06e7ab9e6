//! The next content of an object, which can be written at any offset, resized and read before it is put.
//!
//! A draft has three layers: the latest writes in memory, over earlier ones in blocks, over the start of a *base* object.

use std::ops::Range;

use bytes::Bytes;
use md5::{Digest, Md5};
use ozone_blockio::extents::Overlay;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{Extent, InlineSource};
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::om::{PatchKeyRequest, PutKeyRequest, PutKeyResponse, Status};

use super::{S3Key, Upload, call_until_resolved};
use crate::data::{inline_extents, uncommitted};
use crate::{ClientError, FileReader, Result};

/// Bytes of memory at which the writes go to blocks, and the size of a read when the draft is copied.
const BUFFER_BYTES: usize = 1 << 20;
/// Approximate bytes of memory for a write, besides its data.
const WRITE_OVERHEAD: usize = 128;
/// A draft with more extents is copied before it is put. The OM accepts 20,000.
const MAX_PUT_EXTENTS: usize = 16_000;
/// A draft with more extents is copied at once, to bound its memory.
const MAX_EXTENTS: usize = 500_000;

/// An unpublished object. After a failed write or put, it must be dropped.
#[derive(Debug)]
pub struct Draft {
    upload: Upload,
    size: u64,
    /// The base, and how many of its first bytes the draft keeps.
    base: Option<(FileReader, u64)>,
    /// Inline extents.
    buffered: Overlay,
    buffered_bytes: usize,
    /// The ranges that the block writer has received since its last flush.
    unflushed: Vec<Range<u64>>,
    /// Block extents.
    stored: Overlay,
    /// The MD5 and the length of the start that was written in order. `None` after any other write.
    digest: Option<(Md5, u64)>,
}

impl Draft {
    /// Begins with the content of `base`, which the caller keeps open at the OM. `upload` must have no data.
    pub fn new(upload: Upload, base: Option<FileReader>) -> Self {
        let size = base.as_ref().map_or(0, FileReader::size);
        Self {
            upload,
            size,
            base: base.filter(|_| size > 0).map(|base| (base, size)),
            buffered: Overlay::default(),
            buffered_bytes: 0,
            unflushed: Vec::new(),
            stored: Overlay::default(),
            digest: Some(Default::default()),
        }
    }

    /// Returns the size in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Returns the upload, for its name and its quota.
    pub fn upload(&mut self) -> &mut Upload {
        &mut self.upload
    }

    /// Writes `data` at `offset`. Waits while the write window is full.
    pub async fn write(&mut self, offset: u64, data: Bytes) -> Result<()> {
        self.add(offset, data).await?;
        if self.stored.count() > MAX_EXTENTS {
            Box::pin(self.copy()).await?;
        }
        Ok(())
    }

    async fn add(&mut self, offset: u64, data: Bytes) -> Result<()> {
        let length = data.len() as u64;
        self.digest.take_if(|(_, hashed)| *hashed != offset);
        if let Some((digest, hashed)) = &mut self.digest {
            digest.update(&data);
            *hashed += length;
        }
        self.size = self.size.max(offset.saturating_add(length));
        self.buffered_bytes += data.len() + WRITE_OVERHEAD;
        let source = InlineSource {
            data,
            ..Default::default()
        };
        self.buffered.put(Extent {
            file_offset: offset,
            length,
            source: Some(Source::Inline(source)),
        });
        if self.buffered_bytes >= BUFFER_BYTES {
            self.spill().await?;
        }
        if self.unflushed.len() > MAX_PUT_EXTENTS {
            self.flush().await?;
        }
        Ok(())
    }

    /// Truncates the draft, or extends it with zeros.
    pub async fn resize(&mut self, size: u64) -> Result<()> {
        if size == 0 {
            *self = Self::new(self.upload.restart(), None);
            return Ok(());
        }
        self.flush_range(size..u64::MAX).await?;
        self.buffered.remove(size, u64::MAX);
        self.stored.remove(size, u64::MAX);
        self.digest.take_if(|(_, hashed)| *hashed > size);
        if let Some((_, kept)) = &mut self.base {
            *kept = size.min(*kept);
        }
        self.size = size;
        Ok(())
    }

    /// Reads `len` bytes at `offset`. The result is shorter only at the end.
    pub async fn read(&mut self, offset: u64, len: usize) -> Result<Bytes> {
        let end = offset.saturating_add(len as u64).min(self.size).max(offset);
        self.flush_range(offset..end).await?;
        let mut written = Overlay::default();
        for layer in [&self.stored, &self.buffered] {
            layer
                .within(offset, end)
                .for_each(|extent| written.put(extent));
        }
        let written = written.into_extents();
        let mut content = Vec::new();
        if let Some((base, kept)) = &self.base
            && written.iter().map(|extent| extent.length).sum::<u64>() < end - offset
        {
            let wanted = end.min(*kept).saturating_sub(offset) as usize;
            content = base.read_pieces(offset, wanted).await?.concat();
        }
        content.resize((end - offset) as usize, 0);
        for extent in written {
            let data = match &extent.source {
                Some(Source::Inline(inline)) => inline.data.clone(),
                Some(Source::Block(block)) => {
                    let writer = self.upload.block_writer().await?;
                    uncommitted::read_back(writer, *block, extent.length).await?
                }
                None => continue,
            };
            content[(extent.file_offset - offset) as usize..][..data.len()].copy_from_slice(&data);
        }
        Ok(content.into())
    }

    /// Does the work that needs datanodes, so that the [put](Self::put) usually needs only the OM. Returns the extents.
    pub async fn store(&mut self) -> Result<Vec<Extent>> {
        let is_small = self.size <= self.upload.objects().inline_limit as u64;
        if is_small && self.etag().is_none() {
            Box::pin(self.copy()).await?;
        }
        let extents = self.extents().await?;
        if extents.len() <= MAX_PUT_EXTENTS {
            return Ok(extents);
        }
        Box::pin(self.copy()).await?;
        self.extents().await
    }

    /// Publishes the draft, with its MD5 as the ETag if that is known. `extents` are from a [store](Self::store) after the
    /// last change. Returns the object id, unless the OM is too old.
    pub async fn put(&mut self, key: &S3Key, extents: Vec<Extent>) -> Result<Option<u64>> {
        let mut put = self.send(key, extents).await;
        if self.base.is_some() && put.as_ref().is_err_and(refuses_base) {
            Box::pin(self.copy()).await?;
            let extents = self.extents().await?;
            put = self.send(key, extents).await;
        }
        Ok(put?.object_id)
    }

    fn etag(&self) -> Option<String> {
        let (digest, hashed) = self.digest.clone()?;
        (hashed == self.size).then(|| hex::encode(digest.finalize()))
    }

    async fn send(&mut self, key: &S3Key, extents: Vec<Extent>) -> Result<PutKeyResponse> {
        let key = S3Key {
            etag: self.etag(),
            ..key.clone()
        };
        let key_args = key.apply_to(self.upload.args_for(self.size, extents));
        let (objects, upload) = (self.upload.objects().clone(), key_args.upload);
        let put = PutKeyRequest { key_args };
        let reply = match &self.base {
            None => call_until_resolved!(objects, PutKey, PutKey, put)?,
            Some((base, kept)) => {
                let patch = PatchKeyRequest {
                    put,
                    base: Some(base.location()?),
                    kept: Some(*kept),
                };
                call_until_resolved!(objects, PatchKey, PatchKey, patch)?
            }
        };
        self.upload.redeemed_by(upload);
        Ok(reply)
    }

    /// Makes all writes durable unless they fit inline, and returns their extents.
    async fn extents(&mut self) -> Result<Vec<Extent>> {
        let parts = self.buffered_parts();
        let bytes: usize = parts.iter().map(|(_, data)| data.len()).sum();
        if self.unflushed.is_empty()
            && self.stored.count() == 0
            && bytes <= self.upload.objects().inline_limit
        {
            return Ok(inline_extents(parts));
        }
        self.spill().await?;
        self.flush().await?;
        let extents: Vec<_> = self.stored.within(0, u64::MAX).collect();
        uncommitted::confirm(self.upload.block_writer().await?, &extents).await?;
        Ok(extents)
    }

    fn buffered_parts(&self) -> Vec<(u64, Bytes)> {
        let part = |extent: Extent| match extent.source {
            Some(Source::Inline(inline)) => Some((extent.file_offset, inline.data)),
            _ => None,
        };
        self.buffered.within(0, u64::MAX).filter_map(part).collect()
    }

    /// Passes the buffered writes to the block writer.
    async fn spill(&mut self) -> Result<()> {
        let parts = self.buffered_parts();
        (self.buffered, self.buffered_bytes) = (Overlay::default(), 0);
        for (offset, data) in parts {
            let end = offset + data.len() as u64;
            let writer = self.upload.block_writer().await?;
            writer.write(offset, data).await?;
            match self.unflushed.last_mut() {
                Some(last) if last.end == offset => last.end = end,
                _ => self.unflushed.push(offset..end),
            }
        }
        Ok(())
    }

    async fn flush_range(&mut self, range: Range<u64>) -> Result<()> {
        if self
            .unflushed
            .iter()
            .any(|it| it.start < range.end && range.start < it.end)
        {
            self.flush().await?;
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<()> {
        let writer = self.upload.block_writer().await?;
        writer.avoid_inline();
        for extent in writer.flush().await? {
            self.stored.put(extent);
        }
        self.unflushed.clear();
        Ok(())
    }

    /// Writes the content again in order, so that it has few extents and no base.
    async fn copy(&mut self) -> Result<()> {
        self.flush_range(0..u64::MAX).await?;
        let mut copy = Self::new(self.upload.restart(), None);
        let mut next = Some(0);
        while let Some(offset) = next {
            let data = self.read(offset, BUFFER_BYTES).await?;
            if data.len() < BUFFER_BYTES || data.iter().any(|byte| *byte != 0) {
                copy.add(offset, data).await?;
            }
            next = self.next_data(offset.saturating_add(BUFFER_BYTES as u64));
        }
        copy.size = self.size;
        *self = copy;
        Ok(())
    }

    /// Returns the first offset from `from` on that a layer covers.
    fn next_data(&self, from: u64) -> Option<u64> {
        let in_base = self.base.as_ref().is_some_and(|(_, kept)| from < *kept);
        [&self.stored, &self.buffered]
            .into_iter()
            .filter_map(|layer| layer.within(from, u64::MAX).next())
            .map(|extent| extent.file_offset)
            .chain(in_base.then_some(from))
            .min()
    }
}

/// Whether the OM may accept the same content without a base. A base can be too fragmented, or another session's orphan.
fn refuses_base(error: &ClientError) -> bool {
    error.cannot_share()
        || matches!(
            error.om_status(),
            Some(Status::InvalidRequest | Status::Stale)
        )
}
