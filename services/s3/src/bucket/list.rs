//! ListObjects and ListObjectsV2. Keys are listed in byte order.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ozone_client::ClientError;
use ozone_client::objects::{ListRequest, ListedPage};
use ozone_client::wire::om::Status;
use s3s::dto::*;
use s3s::{S3Request, S3Response, S3Result, s3_error};

use crate::body::checksum;
use crate::error::to_s3_error;
use crate::gateway::{Gateway, HandlerResult};
use crate::http::fields::{owner, timestamp};
use crate::http::uri::escape;
use crate::object::names::SNAPSHOT_PREFIX;
use crate::object::read::EMPTY_ETAG;
use crate::object::storage_class;

/// Maximum number of keys and common prefixes per response.
const MAX_KEYS: i32 = 1000;

pub(super) fn limit(requested: Option<i32>) -> S3Result<u32> {
    let requested = requested.unwrap_or(MAX_KEYS).min(MAX_KEYS);
    u32::try_from(requested)
        .map_err(|_| s3_error!(InvalidArgument, "max-keys must not be negative"))
}

/// Whether the client requested `encoding-type=url`, which allows keys that XML cannot represent.
pub(crate) struct Encoding(bool);

impl Encoding {
    pub(crate) fn new(requested: Option<&EncodingType>) -> S3Result<Self> {
        match requested.map(EncodingType::as_str) {
            None => Ok(Self(false)),
            Some("url") => Ok(Self(true)),
            Some(_) => Err(s3_error!(
                InvalidArgument,
                "Invalid Encoding Method specified in Request"
            )),
        }
    }

    pub(crate) fn text(&self, text: String) -> String {
        match self.0 {
            true => escape(&text),
            false => text,
        }
    }
}

/// The parameters common to both versions of the operation.
struct ListParams<'a> {
    bucket: &'a str,
    prefix: Option<&'a String>,
    delimiter: Option<&'a String>,
    after: String,
    limit: u32,
    encoding: &'a Encoding,
    /// Whether each entry names its owner.
    fetch_owner: bool,
    expected_bucket_owner: Option<&'a String>,
}

struct Listing {
    contents: ObjectList,
    prefixes: CommonPrefixList,
    /// The last entry, if the listing is truncated.
    next: Option<String>,
}

impl Gateway {
    async fn list<T>(
        &self,
        request: &S3Request<T>,
        requested: ListParams<'_>,
    ) -> S3Result<Listing> {
        let objects = self
            .objects_for_bucket(request, requested.bucket, requested.expected_bucket_owner)
            .await?;
        let list = ListRequest {
            prefix: requested.prefix.cloned().unwrap_or_default(),
            delimiter: requested.delimiter.cloned().unwrap_or_default(),
            after: requested.after,
            limit: requested.limit.max(1),
        };
        let page = objects
            .list_objects(&self.volume, requested.bucket, &list)
            .await;
        let page = page_or_empty(page, &list.prefix)?;
        Ok(match requested.limit {
            0 => Listing {
                contents: Vec::new(),
                prefixes: Vec::new(),
                next: None,
            },
            _ => listed(page, requested.encoding, requested.fetch_owner),
        })
    }

    pub(crate) async fn objects_list(
        &self,
        request: S3Request<ListObjectsInput>,
    ) -> HandlerResult<ListObjectsOutput> {
        let input = &request.input;
        let encoding = Encoding::new(input.encoding_type.as_ref())?;
        let limit = limit(input.max_keys)?;
        let requested = ListParams {
            bucket: &input.bucket,
            prefix: input.prefix.as_ref(),
            delimiter: input.delimiter.as_ref(),
            after: input.marker.clone().unwrap_or_default(),
            limit,
            encoding: &encoding,
            fetch_owner: true,
            expected_bucket_owner: input.expected_bucket_owner.as_ref(),
        };
        let listed = self.list(&request, requested).await?;
        let input = request.input;
        Ok(S3Response::new(ListObjectsOutput {
            name: Some(input.bucket),
            prefix: Some(encoding.text(input.prefix.unwrap_or_default())),
            marker: Some(encoding.text(input.marker.unwrap_or_default())),
            max_keys: i32::try_from(limit).ok(),
            is_truncated: Some(listed.next.is_some()),
            next_marker: listed.next.map(|next| encoding.text(next)),
            contents: Some(listed.contents),
            common_prefixes: Some(listed.prefixes),
            delimiter: input
                .delimiter
                .filter(|text| !text.is_empty())
                .map(|text| encoding.text(text)),
            encoding_type: input.encoding_type,
            ..Default::default()
        }))
    }

    pub(crate) async fn objects_list_v2(
        &self,
        request: S3Request<ListObjectsV2Input>,
    ) -> HandlerResult<ListObjectsV2Output> {
        let input = &request.input;
        let encoding = Encoding::new(input.encoding_type.as_ref())?;
        let limit = limit(input.max_keys)?;
        let after = match input
            .continuation_token
            .as_deref()
            .filter(|token| !token.is_empty())
        {
            Some(token) => from_token(token)?,
            None => input.start_after.clone().unwrap_or_default(),
        };
        let requested = ListParams {
            bucket: &input.bucket,
            prefix: input.prefix.as_ref(),
            delimiter: input.delimiter.as_ref(),
            after,
            limit,
            encoding: &encoding,
            fetch_owner: input.fetch_owner == Some(true),
            expected_bucket_owner: input.expected_bucket_owner.as_ref(),
        };
        let listed = self.list(&request, requested).await?;
        let input = request.input;
        let count = listed.contents.len() + listed.prefixes.len();
        Ok(S3Response::new(ListObjectsV2Output {
            name: Some(input.bucket),
            prefix: Some(encoding.text(input.prefix.unwrap_or_default())),
            max_keys: i32::try_from(limit).ok(),
            key_count: i32::try_from(count).ok(),
            continuation_token: input.continuation_token,
            is_truncated: Some(listed.next.is_some()),
            next_continuation_token: listed.next.map(|next| URL_SAFE_NO_PAD.encode(next)),
            contents: Some(listed.contents),
            common_prefixes: Some(listed.prefixes),
            delimiter: input
                .delimiter
                .filter(|text| !text.is_empty())
                .map(|text| encoding.text(text)),
            encoding_type: input.encoding_type,
            start_after: input.start_after.map(|text| encoding.text(text)),
            ..Default::default()
        }))
    }
}

/// A nonexistent snapshot lists as empty.
pub(super) fn page_or_empty(
    page: Result<ListedPage, ClientError>,
    prefix: &str,
) -> S3Result<ListedPage> {
    match page {
        Err(error) if prefix.starts_with(SNAPSHOT_PREFIX) && is_missing(&error) => {
            Ok(ListedPage::default())
        }
        page => page.map_err(to_s3_error),
    }
}

fn is_missing(error: &ClientError) -> bool {
    matches!(
        error.om_status(),
        Some(Status::FileNotFound | Status::KeyNotFound)
    )
}

pub(super) fn from_token(token: &str) -> S3Result<String> {
    let bytes = URL_SAFE_NO_PAD.decode(token).ok();
    bytes
        .and_then(|bytes| String::from_utf8(bytes).ok())
        .ok_or_else(|| {
            s3_error!(
                InvalidArgument,
                "The continuation token provided is incorrect"
            )
        })
}

fn listed(page: ListedPage, encoding: &Encoding, owners: bool) -> Listing {
    let next = page.more().then(|| page.last().to_vec());
    let object = |found: ozone_client::wire::om::ListedObject| Object {
        // A directory gets the ETag of empty content, like a directory marker: s3cmd and other tools require an ETag.
        e_tag: Some(ETag::Strong(
            found.etag.clone().unwrap_or_else(|| EMPTY_ETAG.to_owned()),
        )),
        checksum_algorithm: found
            .checksum
            .as_ref()
            .map(|it| vec![checksum::name_of(it)]),
        checksum_type: found.checksum.as_ref().map(checksum::type_of),
        last_modified: found.modification_time.map(timestamp),
        owner: owners.then(|| owner(found.owner())),
        size: i64::try_from(found.size()).ok(),
        storage_class: Some(ObjectStorageClass::from_static(storage_class::name(
            found.erasure_coded(),
        ))),
        key: found.key.map(|key| encoding.text(key)),
        ..Default::default()
    };
    let prefix = |prefix: String| CommonPrefix {
        prefix: Some(encoding.text(prefix)),
    };
    Listing {
        contents: page.objects.into_iter().map(object).collect(),
        prefixes: page.common_prefixes.into_iter().map(prefix).collect(),
        next: next.and_then(|next| String::from_utf8(next).ok()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_encoding_escapes_special_characters() {
        assert_eq!(escape("a b+c/ü\u{1}"), "a%20b%2Bc/%C3%BC%01");
    }
}
