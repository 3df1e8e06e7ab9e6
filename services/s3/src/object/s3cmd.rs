//! The MD5 that `s3cmd sync` needs for a file of another interface (docs/design/caching.md).
//!
//! s3cmd compares sizes and MD5s, but no times. If a listed ETag is no MD5, it seeks one in the response to a HEAD. Without
//! that, it silently misses a change that keeps the size.

use futures::StreamExt;
use http::HeaderMap;
use http::header::{ACCEPT_ENCODING, USER_AGENT};
use ozone_client::FileReader;
use ozone_client::wire::hdds::KeyValue;
use ozone_client::wire::om::KeyInfo;
use ozone_gateway::Memory;
use s3s::crypto::{Checksum as _, Md5};
use s3s::{S3Error, S3ErrorCode, S3Result};

use crate::body::download::content;

const ATTRIBUTES: &str = "s3cmd-attrs";
/// The most that a HEAD reads.
const MAX_BYTES: u64 = 1 << 30;

/// Whether a HEAD may be from s3cmd, and would find no MD5. Unlike SDKs, s3cmd has no `User-Agent`.
pub(super) fn needs_md5(headers: &HeaderMap, key: &KeyInfo) -> bool {
    !headers.contains_key(USER_AGENT)
        && headers
            .get(ACCEPT_ENCODING)
            .is_some_and(|it| it == "identity")
        && (key.etag().ends_with('-') || key.etag().ends_with("-0"))
        && key.data_size > 0
        && key.metadata.iter().all(|pair| pair.key != ATTRIBUTES)
}

/// Reads the file, and adds its MD5 to the metadata of `key`.
///
/// A large file gets a text that equals no MD5, so that s3cmd copies it. That text differs between files, because s3cmd
/// copies one local file to all names that have the same MD5.
pub(super) async fn add_md5(
    key: &mut KeyInfo,
    reader: Option<FileReader>,
    memory: Memory,
) -> S3Result<()> {
    let mut digest = Md5::new();
    let prefix = if key.data_size > MAX_BYTES {
        digest.update(format!("{} {}", key.etag(), key.key_name).as_bytes());
        "unknown_"
    } else {
        let mut body = content(reader, 0..key.data_size, memory).await?;
        let unavailable = |error| S3Error::with_source(S3ErrorCode::ServiceUnavailable, error);
        while let Some(data) = body.next().await {
            digest.update(&data.map_err(unavailable)?);
        }
        ""
    };
    key.metadata.push(KeyValue {
        key: ATTRIBUTES.to_owned(),
        value: Some(format!("md5:{prefix}{}", hex::encode(digest.finalize()))),
    });
    Ok(())
}
