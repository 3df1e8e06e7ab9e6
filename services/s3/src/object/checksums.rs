//! The checksums of stored objects: in the response to a read, and for a copy.

use std::ops::Range;

use futures::StreamExt;
use http::{HeaderMap, HeaderName};
use ozone_client::Objects;
use ozone_client::objects::KeyName;
use ozone_client::proto::ObjectChecksum;
use ozone_client::proto::object_checksum::Algorithm;
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};

use crate::body::checksum::{self, Hasher};
use crate::body::download::content;
use crate::error::to_s3_error;
use crate::gateway::Gateway;
use crate::object::read::Key;
use crate::object::response_headers::add;

impl Key {
    pub(crate) fn checksum(&self) -> Option<&ObjectChecksum> {
        self.info.checksum()
    }

    /// Returns the checksum headers for a read. Clients compare them with the body, so other ranges than a part or the
    /// whole object have none.
    pub(super) fn checksum_headers(
        &self,
        part: Option<u32>,
        range: Option<&Range<u64>>,
    ) -> S3Result<HeaderMap> {
        let mut headers = HeaderMap::new();
        let Some(whole) = self.checksum() else {
            return Ok(headers);
        };
        let sent = match part.filter(|_| !self.parts().is_empty()) {
            Some(number) => checksum::of_part(whole, number),
            None => range
                .is_none_or(|it| *it == (0..self.size()))
                .then(|| whole.clone()),
        };
        if let Some(sent) = sent {
            let name = HeaderName::try_from(checksum::header(sent.algorithm()));
            add(
                &mut headers,
                name.map_err(S3Error::internal_error)?,
                checksum::text(&sent),
            )?;
            let kind = checksum::type_of(whole).as_str().to_owned();
            add(
                &mut headers,
                HeaderName::from_static("x-amz-checksum-type"),
                kind,
            )?;
        }
        Ok(headers)
    }
}

impl Gateway {
    /// Returns the checksum of a copy's source, or of a range of it. Reads the content unless the key has that checksum.
    /// The caller must make the copy conditional on the key's ETag.
    pub(crate) async fn source_checksum(
        &self,
        objects: &Objects,
        (name, key): (KeyName<'_>, &Key),
        range: Option<Range<u64>>,
        algorithm: Option<Algorithm>,
    ) -> S3Result<Option<ObjectChecksum>> {
        let Some(algorithm) = algorithm else {
            return Ok(None);
        };
        let range = range.unwrap_or(0..key.size());
        let stored = key
            .checksum()
            .filter(|it| it.algorithm() == algorithm && it.part_count == 0);
        if stored.is_some() && range == (0..key.size()) {
            return Ok(stored.cloned());
        }
        let mut hasher = Hasher::new(algorithm);
        if !range.is_empty() {
            let (info, reader) = objects.read_object(name).await.map_err(to_s3_error)?;
            if info.etag() != key.etag {
                return Err(s3_error!(
                    ServiceUnavailable,
                    "the source changed during the copy"
                ));
            }
            let mut body = content(reader, range, self.memory_of(objects)).await?;
            while let Some(data) = body.next().await {
                hasher.update(&data.map_err(|error| {
                    S3Error::with_source(S3ErrorCode::ServiceUnavailable, error)
                })?);
            }
        }
        Ok(Some(hasher.finish()))
    }
}
