//! GetObject and HeadObject.
//!
//! These use a custom route, so `s3s` only verifies the signature. Its own parser would reject malformed ranges and
//! dates as well as ETag lists, and its HEAD response would not report the range.

use std::ops::Range as Bytes;
use std::time::{SystemTime, UNIX_EPOCH};

use http::header::{ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_RANGE, ETAG, LAST_MODIFIED};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use ozone_client::FileReader;
use ozone_client::objects::KeyName;
use ozone_client::proto::{InodeKind, PartRun};
use ozone_client::wire::om::KeyInfo;
use ozone_client::wire::version;
use ozone_client::{ClientError, Objects};
use s3s::dto::Range;
use s3s::header::X_AMZ_VERSION_ID;
use s3s::{Body, S3Error, S3Request, S3Response, S3Result, s3_error};

use crate::body::download::content;
use crate::error::{custom, invalid_range, to_s3_error};
use crate::gateway::Gateway;
use crate::http::fields::timestamp;
use crate::object::attributes::{Headers, from_pairs, http_date};
use crate::object::conditions::{Conditions, State};
use crate::object::encryption::Sse;
use crate::object::get_request::GetRequest;
use crate::object::{
    expiration, get_attributes, lock, names, response_headers, s3cmd, storage_class,
};

/// The ETag of empty content, also used for directories.
pub(crate) const EMPTY_ETAG: &str = "d41d8cd98f00b204e9800998ecf8427e";

/// An object's metadata and ETag.
pub(crate) struct Key {
    pub(crate) info: KeyInfo,
    pub(crate) etag: String,
}

/// Whether the inode's key ends with a slash: true for a directory, and for an object-store key created with one.
fn has_slash(info: &KeyInfo) -> Option<bool> {
    let inode = info.inode.as_ref()?;
    match inode.row.as_ref()?.kind() {
        InodeKind::Directory => Some(true),
        _ => Some(inode.r#ref.as_ref()?.name.ends_with(b"/")),
    }
}

impl Key {
    /// Like [`listed`](Self::listed), but refuses a symbolic link or a special file. A copy of its tree must fail on it, and
    /// clients may take `NoSuchKey` for a deletion since their listing.
    pub(crate) fn new(info: KeyInfo, requested: &str) -> S3Result<Self> {
        let key = Self::listed(info, requested)?;
        if key.is_special() {
            return Err(s3_error!(
                InvalidRequest,
                "The key is a symbolic link or a special file, which S3 cannot read: exclude it, or use a mount"
            ));
        }
        Ok(key)
    }

    /// Fails with `NoSuchKey` if a directory was requested as a file or vice versa.
    fn listed(info: KeyInfo, requested: &str) -> S3Result<Self> {
        if has_slash(&info) != Some(version::split(requested).0.ends_with('/')) {
            return Err(no_such_key());
        }
        let etag = info.etag.clone();
        Ok(Self {
            etag: etag.unwrap_or_else(|| EMPTY_ETAG.to_owned()),
            info,
        })
    }

    fn is_special(&self) -> bool {
        !self.info.is_file() && has_slash(&self.info) == Some(false)
    }

    /// Returns the size that a listing shows.
    pub(crate) fn size(&self) -> u64 {
        match self.info.is_file() {
            true => self.info.data_size,
            false if self.is_special() => self.info.data_size.max(1),
            false => 0,
        }
    }

    fn headers(&self) -> Headers {
        let pairs = self.info.metadata.iter();
        let mut headers = from_pairs(
            pairs.map(|pair| (pair.key.clone(), pair.value.clone().unwrap_or_default())),
        );
        headers.content_type = headers.content_type.or_else(|| self.derived_type());
        headers
    }

    /// Returns the type of the key's extension, if another interface has written the content. An upload through S3 has a
    /// checksum or parts. It gets no such type, as at Amazon, or a browser would run a page that was sent as plain bytes.
    fn derived_type(&self) -> Option<String> {
        if !self.info.is_file() || self.info.checksum().is_some() || !self.parts().is_empty() {
            return None;
        }
        let (key, _) = ozone_client::wire::version::split(&self.info.key_name);
        let (_, extension) = key.rsplit_once('.')?;
        mime_guess::from_ext(extension)
            .first_raw()
            .map(str::to_owned)
    }

    pub(crate) fn state(&self) -> State<'_> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        State {
            etag: &self.etag,
            modified_ms: self.info.last_modified_ms(),
            now_ms: now.map_or(u64::MAX, |now| {
                u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
            }),
        }
    }

    /// Resolves a requested range against the object size.
    fn range(&self, requested: Option<&Range>) -> S3Result<Option<Bytes<u64>>> {
        let Some(requested) = requested else {
            return Ok(None);
        };
        // A suffix range of an empty object is also unsatisfiable.
        match requested.check(self.size()) {
            Ok(range) if !range.is_empty() => Ok(Some(range)),
            _ => Err(invalid_range(&requested.to_header_string(), self.size())),
        }
    }

    /// Returns the run-length encoded part sizes of a multipart object; empty for other objects.
    pub(super) fn parts(&self) -> &[PartRun] {
        self.info.parts()
    }

    /// Returns the byte range of a part, numbered from 1. A non-multipart object has one part.
    fn part(&self, number: u32) -> S3Result<Option<Bytes<u64>>> {
        debug_assert!(number >= 1, "part numbers must be validated when parsed");
        let whole = [PartRun {
            size: self.size(),
            count: 1,
        }];
        let runs = match self.parts() {
            [] => &whole,
            runs => runs,
        };
        let (mut start, mut left) = (0, number - 1);
        for run in runs {
            if left < run.count {
                let start = start + run.size * u64::from(left);
                let range = start..start + run.size;
                return Ok(Some(range).filter(|range| !range.is_empty()));
            }
            start += run.size * u64::from(run.count);
            left -= run.count;
        }
        Err(custom(
            "InvalidPartNumber",
            StatusCode::RANGE_NOT_SATISFIABLE,
            "The requested partnumber is not satisfiable".to_owned(),
        ))
    }

    fn response_headers(
        &self,
        range: Option<&Bytes<u64>>,
        modified: String,
    ) -> S3Result<HeaderMap> {
        let mut headers = response_headers::stored(self.headers())?;
        let size = self.size();
        let length = range.map_or(size, |range| range.end - range.start);
        let mut set = |name, value| response_headers::add(&mut headers, name, value);
        set(ACCEPT_RANGES, "bytes".to_owned())?;
        set(CONTENT_LENGTH, length.to_string())?;
        set(ETAG, format!("\"{}\"", self.etag))?;
        set(LAST_MODIFIED, modified)?;
        if let Some(range) = range {
            debug_assert!(
                !range.is_empty(),
                "Content-Range cannot describe an empty range"
            );
            let last = range.end - 1;
            set(
                CONTENT_RANGE,
                format!("bytes {}-{last}/{size}", range.start),
            )?;
        }
        if let Some(id) = &self.info.version_id {
            set(X_AMZ_VERSION_ID, id.clone())?;
        }
        if !self.info.tags.is_empty() {
            let name = HeaderName::from_static("x-amz-tagging-count");
            set(name, self.info.tags.len().to_string())?;
        }
        if let Some(expiry) = expiration::header(self.info.expiry.as_ref()) {
            set(HeaderName::from_static("x-amz-expiration"), expiry)?;
        }
        lock::add_headers(&mut headers, &self.info)?;
        Ok(headers)
    }
}

fn no_such_key() -> S3Error {
    s3_error!(NoSuchKey, "The specified key does not exist.")
}

/// Looks up a key and opens a reader. HEAD requests and snapshot roots, which are directories, get no reader.
async fn find(
    objects: &Objects,
    name: KeyName<'_>,
    head: bool,
) -> Result<(KeyInfo, Option<FileReader>), ClientError> {
    match head || names::is_snapshot(name.key) {
        true => Ok((objects.head_object(name).await?, None)),
        false => objects.read_object(name).await,
    }
}

impl Gateway {
    pub(crate) async fn object_read(
        &self,
        request: &S3Request<Body>,
    ) -> S3Result<S3Response<Body>> {
        let requested = GetRequest::new(request)?;
        let owner = requested.owner.as_ref();
        let objects = self
            .objects_for_bucket(request, &requested.bucket, owner)
            .await?;
        let name = names::key(&objects, &self.volume, &requested.bucket, &requested.key).await?;
        let sse = Sse::of_read(&request.headers)?;
        let objects = sse.attach(objects);
        let found = find(&objects, name, requested.head).await;
        let (mut info, mut reader) = found.map_err(to_s3_error)?;
        let needs_md5 = |info: &KeyInfo| {
            request.method == Method::HEAD
                && info.is_file()
                && s3cmd::needs_md5(&request.headers, info)
        };
        if needs_md5(&info) {
            // The response must describe the content that this reader has opened.
            (info, reader) = objects.read_object(name).await.map_err(to_s3_error)?;
            if needs_md5(&info) {
                s3cmd::add_md5(&mut info, reader.take(), self.memory_of(&objects)).await?;
            }
        }
        // Some clients send a HEAD for each key of a listing.
        let key = match request.method == Method::HEAD {
            true => Key::listed(info, &requested.key)?,
            false => Key::new(info, &requested.key)?,
        };
        if key.info.is_file() {
            sse.check_source(key.info.encryption())?;
        }
        if request.credentials.is_none() && !requested.header_overrides.is_empty() {
            return Err(s3_error!(
                InvalidRequest,
                "Only a signed request can have response-* parameters"
            ));
        }
        check(&requested.conditions, &key)?;
        let modified = http_date(&timestamp(key.info.last_modified_ms()))?;
        let range = match requested.part {
            Some(number) => key.part(number)?,
            None => key.range(requested.range(&key.etag, &modified))?,
        };
        let mut headers = key.response_headers(range.as_ref(), modified)?;
        let parts: u32 = key.parts().iter().map(|run| run.count).sum();
        if requested.part.is_some() && parts > 0 {
            headers.insert("x-amz-mp-parts-count", parts.into());
        }
        if requested.wants_checksum {
            headers.extend(key.checksum_headers(requested.part, range.as_ref())?);
        }
        headers.extend(sse.headers(key.info.encryption()));
        headers.extend(requested.header_overrides);
        let is_erasure_coded = key.info.ec_replication_config.is_some();
        if requested.head || is_erasure_coded {
            headers.insert(
                "x-amz-storage-class",
                HeaderValue::from_static(storage_class::name(is_erasure_coded)),
            );
        }
        if requested.is_for_attributes {
            // Policies must allow this action too.
            let objects = objects.for_s3_action("getobjectattributes");
            objects.head_object(name).await.map_err(to_s3_error)?;
            return get_attributes::response(&key, &request.headers, &headers);
        }
        let status = match range.is_some() {
            true => StatusCode::PARTIAL_CONTENT,
            false => StatusCode::OK,
        };
        let body = match requested.head {
            true => Body::empty(),
            false => {
                let range = range.unwrap_or(0..key.size());
                content(reader, range, self.memory_of(&objects)).await?
            }
        };
        let mut response = S3Response::with_status(body, status);
        response.headers = headers;
        Ok(response)
    }
}

/// Checks the preconditions of a read. A 304 or 412 response carries the current ETag.
fn check(conditions: &Conditions, key: &Key) -> S3Result<()> {
    conditions
        .check(&key.state())
        .map_err(|mut error: S3Error| {
            let mut headers = error.headers().cloned().unwrap_or_default();
            if let Ok(etag) = format!("\"{}\"", key.etag).parse() {
                headers.insert(ETAG, etag);
            }
            error.set_headers(headers);
            error
        })
}
