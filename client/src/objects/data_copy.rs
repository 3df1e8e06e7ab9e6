//! Copies that read and write the data, where the OM [cannot share](ClientError::cannot_share) the blocks.

use std::ops::Range;

use ozone_model::{CopyLimit, Redundancy};
use ozone_proto::bucket::GDPR_FLAG;
use ozone_proto::hdds::KeyValue;
use ozone_proto::namespace::SourceMode;
use ozone_proto::om::{CopiedKey, CopyKeyResponse, KeyInfo};
use ozone_proto::version;

use super::multipart::CopyFrom;
use super::s3::{ETAG, S3Key};
use super::upload::Upload;
use super::{KeyName, Objects};
use crate::{ClientError, Result};

/// Bytes per read of the source.
const STEP: u64 = 4 << 20;

impl Objects {
    /// Like [`copy_object`](Self::copy_object), with new blocks.
    pub async fn copy_data(
        &self,
        from: CopyFrom<'_>,
        to: KeyName<'_>,
        mut key: S3Key,
        replication: Option<Redundancy>,
    ) -> Result<CopyKeyResponse> {
        let (source, upload) = self.transfer(from, None, to, replication).await?;
        let etag = source.etag().to_owned();
        key.copy_of = namesake(from.name.key, &source, to);
        key.source_mode = source_mode(&source);
        key.etag = Some(etag.clone());
        key.checksum = key.checksum.or_else(|| source.checksum().cloned());
        key.parts = source.parts().to_vec();
        if !from.replace_metadata {
            key.metadata = source.metadata.into_iter().map(pair).collect();
            key.metadata
                .retain(|(name, _)| name != ETAG && name != GDPR_FLAG);
        }
        if !from.replace_tags {
            key.tags = source.tags.into_iter().map(pair).collect();
        }
        Ok(upload.put(key).await?.into_copy(etag))
    }

    /// Like [`copy_part`](Self::copy_part), with new blocks.
    pub(super) async fn copy_part_data(
        &self,
        (from, range): (CopyFrom<'_>, Option<Range<u64>>),
        to: KeyName<'_>,
        (id, number, digests): (&str, u32, &S3Key),
    ) -> Result<u64> {
        let (source, upload) = self
            .transfer(from, range, to, Redundancy::of_upload_id(id))
            .await?;
        let part = S3Key {
            copy_of: namesake(from.name.key, &source, to),
            source_mode: source_mode(&source),
            ..digests.clone()
        };
        upload.put_part(id, number, &part).await?;
        Ok(self.data.now_ms())
    }

    /// Writes the source, or a range of it, to an uncommitted upload.
    async fn transfer(
        &self,
        from: CopyFrom<'_>,
        range: Option<Range<u64>>,
        to: KeyName<'_>,
        replication: Option<Redundancy>,
    ) -> Result<(KeyInfo, Upload)> {
        let changed =
            || ClientError::unavailable(from.name.key, "the source changed during the copy");
        let (source, reader) = self.read_object(from.name).await?;
        let is_expected = from.etag.is_none_or(|etag| etag == source.etag());
        let reader = reader.filter(|_| is_expected).ok_or_else(changed)?;
        let range = range.unwrap_or(0..source.data_size);
        reader.will_read_to(range.end);
        let mut upload = self.upload(to, replication);
        for offset in range.clone().step_by(STEP as usize) {
            let length = STEP.min(range.end - offset) as usize;
            let data = reader.read(offset, length).await?;
            if data.len() != length {
                return Err(changed());
            }
            upload.write(data).await?;
        }
        Ok((source, upload))
    }
}

/// Describes `source` if it may be the current version of `to`. Only the OM can tell, because a bucket may be a link.
pub(super) fn namesake(from: &str, source: &KeyInfo, to: KeyName<'_>) -> Option<Box<CopiedKey>> {
    let inode = source.inode.as_ref()?;
    let is_current = inode.row.as_ref()?.noncurrent_key().is_none();
    let (bucket_id, etag) = (
        inode.r#ref.as_ref()?.dir?.bucket_id,
        source.etag().to_owned(),
    );
    (is_current && version::split(from).0 == to.key)
        .then(|| Box::new(CopiedKey { bucket_id, etag }))
}

/// Returns the permissions that limit those of the copies of `source`.
pub(super) fn source_mode(source: &KeyInfo) -> Option<SourceMode> {
    source.inode.as_ref()?.row.as_ref().map(SourceMode::of)
}

fn pair(pair: KeyValue) -> (String, String) {
    (pair.key, pair.value.unwrap_or_default())
}
