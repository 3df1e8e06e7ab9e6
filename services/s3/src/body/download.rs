//! Streams a byte range of an object to the client.

use std::ops::Range;
use std::sync::Arc;

use ozone_client::FileReader;
use ozone_gateway::{Download, DownloadError, Memory};
use s3s::dto::StreamingBlob;
use s3s::{Body, S3ErrorCode, S3Result};
use tokio_stream::wrappers::ReceiverStream;

use crate::error::{error_with_message, slow_down, to_s3_error};

/// Returns the response body for `range`.
pub(crate) async fn content(
    reader: Option<FileReader>,
    range: Range<u64>,
    memory: Memory,
) -> S3Result<Body> {
    let Some(reader) = reader.filter(|_| !range.is_empty()).map(Arc::new) else {
        return Ok(Body::empty());
    };
    reader.will_read_to(range.end);
    let read = move |offset, length| {
        let reader = reader.clone();
        async move { reader.read(offset, length).await }
    };
    match Download::start(read, range, memory).await {
        Ok(Download::Whole(data)) => Ok(Body::from(data)),
        Ok(Download::Streamed(pieces)) => {
            Ok(Body::from(StreamingBlob::wrap(ReceiverStream::new(pieces))))
        }
        Err(DownloadError::Read(error)) => Err(to_s3_error(error)),
        Err(DownloadError::Memory(error)) => Err(slow_down(error)),
        Err(error @ DownloadError::Truncated) => Err(error_with_message(
            S3ErrorCode::InternalError,
            error.to_string(),
        )),
    }
}
