//! The versioning of a bucket, and ListObjectVersions.
//!
//! The listing has a custom route. `s3s` would write all delete markers first, and clients that read the entries in
//! order would take deleted keys for live ones.

use std::collections::HashMap;
use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::{Method, Uri};
use ozone_client::objects::{ListRequest, ListedPage, VersionsRequest};
use ozone_client::wire::om::ListedObject;
use ozone_client::wire::settings::Versioning;
use ozone_client::wire::version::{self, VersionId};
use s3s::dto::*;
use s3s::xml::{SerResult, Serializer};
use s3s::{Body, S3Request, S3Response, S3Result, s3_error};

use super::list::{Encoding, from_token, limit, page_or_empty};
use crate::body::checksum;
use crate::gateway::{Gateway, HandlerResult};
use crate::http::fields::{owner, timestamp, version_id};
use crate::http::uri::{bucket_and_key, bucket_of, has_parameter, parameters};
use crate::http::xml;
use crate::object::read::EMPTY_ETAG;
use crate::object::{get_request, storage_class};

/// Whether the request is ListObjectVersions.
pub(crate) fn is_listing(method: &Method, uri: &Uri) -> bool {
    *method == Method::GET
        && has_parameter(uri, "versions")
        && uri.path().len() > 1
        && bucket_and_key(uri.path()).is_none()
}

impl Gateway {
    pub(crate) async fn versioning_get(
        &self,
        request: S3Request<GetBucketVersioningInput>,
    ) -> HandlerResult<GetBucketVersioningOutput> {
        let found = self
            .setting::<Versioning>(&request, &request.input.bucket)
            .await?;
        let status = found.map(|it| {
            if it.enabled {
                BucketVersioningStatus::ENABLED
            } else {
                BucketVersioningStatus::SUSPENDED
            }
        });
        Ok(S3Response::new(GetBucketVersioningOutput {
            status: status.map(BucketVersioningStatus::from_static),
            mfa_delete: status.map(|_| MFADeleteStatus::from_static(MFADeleteStatus::DISABLED)),
        }))
    }

    pub(crate) async fn versioning_put(
        &self,
        request: S3Request<PutBucketVersioningInput>,
    ) -> HandlerResult<PutBucketVersioningOutput> {
        let wanted = &request.input.versioning_configuration;
        if wanted
            .mfa_delete
            .as_ref()
            .is_some_and(|it| it.as_str() != MFADelete::DISABLED)
        {
            return Err(s3_error!(
                NotImplemented,
                "MFA delete is not implemented: use object lock"
            ));
        }
        let enabled = match wanted.status.as_ref().map(BucketVersioningStatus::as_str) {
            Some(BucketVersioningStatus::ENABLED) => true,
            Some(BucketVersioningStatus::SUSPENDED) => false,
            _ => {
                return Err(s3_error!(
                    MalformedXML,
                    "The Status must be Enabled or Suspended"
                ));
            }
        };
        self.set_setting(&request, &request.input.bucket, Versioning { enabled })
            .await?;
        Ok(S3Response::new(PutBucketVersioningOutput::default()))
    }

    pub(crate) async fn versions_list(
        &self,
        request: &S3Request<Body>,
    ) -> S3Result<S3Response<Body>> {
        let bucket = bucket_of(request.uri.path());
        let expected = get_request::text(&request.headers, "x-amz-expected-bucket-owner");
        let objects = self
            .objects_for_bucket(request, &bucket, expected.as_ref())
            .await?;
        let listing = Listing::parse(&request.uri)?;
        let page = objects
            .list_versions(&self.volume, &bucket, &listing.request)
            .await;
        let mut page = page_or_empty(page, &listing.request.keys.prefix)?;
        if listing.request.keys.limit == 0 {
            page = ListedPage::default();
        }
        xml::response(|out| {
            out.element_with_ns("ListVersionsResult", xml::NAMESPACE, |out| {
                out.content("Name", &bucket)?;
                listing.write(&page, out)
            })
        })
    }
}

/// The parameters of a listing.
struct Listing {
    request: VersionsRequest,
    encoding_type: Option<EncodingType>,
    encoding: Encoding,
}

impl Listing {
    fn parse(uri: &Uri) -> S3Result<Self> {
        let pairs = parameters(uri.query().unwrap_or_default());
        let count = pairs.len();
        let mut query: HashMap<String, String> = pairs.into_iter().collect();
        if query.len() < count {
            return Err(s3_error!(InvalidArgument, "a query parameter is repeated"));
        }
        let mut take = |name: &str| query.remove(name).filter(|value| !value.is_empty());
        let mut after = take("key-marker").unwrap_or_default();
        let mut after_version = version_id(take("version-id-marker").as_deref())?;
        if after.is_empty() && after_version.is_some() {
            return Err(s3_error!(
                InvalidArgument,
                "A version-id marker cannot be specified without a key marker."
            ));
        }
        // An extension: pgBackRest pages as in ListObjectsV2.
        if let Some(token) = take("continuation-token") {
            let address = from_token(&token)?;
            let (key, id) = version::split(&address);
            (after, after_version) = (key.to_owned(), id);
        }
        let max_keys = take("max-keys").map(|text| text.parse::<i32>()).transpose();
        let keys = ListRequest {
            prefix: take("prefix").unwrap_or_default(),
            delimiter: take("delimiter").unwrap_or_default(),
            after,
            limit: limit(
                max_keys.map_err(|_| s3_error!(InvalidArgument, "max-keys must be an integer"))?,
            )?,
        };
        let encoding_type = take("encoding-type").map(EncodingType::from);
        Ok(Self {
            request: VersionsRequest {
                keys,
                after_version,
            },
            encoding: Encoding::new(encoding_type.as_ref())?,
            encoding_type,
        })
    }

    fn encoded(&self, text: &str) -> String {
        self.encoding.text(text.to_owned())
    }

    fn write(&self, page: &ListedPage, out: &mut Serializer<impl Write>) -> SerResult {
        let VersionsRequest {
            keys,
            after_version,
        } = &self.request;
        out.content("Prefix", &self.encoded(&keys.prefix))?;
        out.content("KeyMarker", &self.encoded(&keys.after))?;
        out.content(
            "VersionIdMarker",
            &after_version.map(|id| id.to_string()).unwrap_or_default(),
        )?;
        let mut next = VersionsRequest::default();
        if next.advance(page) {
            let (key, id) = (
                &next.keys.after,
                next.after_version.unwrap_or(VersionId::Null),
            );
            out.content("NextKeyMarker", &self.encoded(key))?;
            out.content("NextVersionIdMarker", &id.to_string())?;
            out.content(
                "NextContinuationToken",
                &URL_SAFE_NO_PAD.encode(version::address(key, id)),
            )?;
        }
        out.content("MaxKeys", &i64::from(keys.limit))?;
        if !keys.delimiter.is_empty() {
            out.content("Delimiter", &self.encoded(&keys.delimiter))?;
        }
        if let Some(kind) = &self.encoding_type {
            out.content("EncodingType", kind.as_str())?;
        }
        out.content("IsTruncated", &page.more())?;
        for entry in &page.objects {
            let element = if entry.is_delete_marker() {
                "DeleteMarker"
            } else {
                "Version"
            };
            out.element(element, |out| self.write_entry(entry, out))?;
        }
        for prefix in &page.common_prefixes {
            out.element("CommonPrefixes", |out| {
                out.content("Prefix", &self.encoded(prefix))
            })?;
        }
        Ok(())
    }

    fn write_entry(&self, entry: &ListedObject, out: &mut Serializer<impl Write>) -> SerResult {
        out.content("Key", &self.encoded(entry.key()))?;
        out.content("VersionId", entry.version_id())?;
        out.content("IsLatest", &entry.is_latest())?;
        out.timestamp(
            "LastModified",
            &timestamp(entry.modification_time()),
            TimestampFormat::DateTime,
        )?;
        if !entry.is_delete_marker() {
            let etag = entry.etag.as_deref().unwrap_or(EMPTY_ETAG);
            out.content("ETag", &ETag::Strong(etag.to_owned()))?;
            if let Some(kind) = &entry.checksum {
                out.content("ChecksumAlgorithm", &checksum::name_of(kind))?;
                out.content("ChecksumType", &checksum::type_of(kind))?;
            }
            out.content("Size", &entry.size().to_string())?;
            out.content("StorageClass", storage_class::name(entry.erasure_coded()))?;
        }
        out.content("Owner", &owner(entry.owner()))
    }
}
