//! Object attributes: user metadata, stored HTTP headers and tags.
//!
//! As in Ozone, user metadata and HTTP headers share one list of name-value pairs. They cannot collide: the header
//! names contain capitals, and user metadata names are lower case.

use http::HeaderMap;
use ozone_client::wire::bucket::GDPR_FLAG;
use s3s::dto::*;
use s3s::{S3ErrorCode, S3Result, s3_error};

use crate::error::{error_with_message, is_xml_char};
use crate::object::get_request::text;

/// Maximum total size of user metadata, in bytes.
const MAX_METADATA: usize = 2048;
/// Limits on the number of tags per object, and on tag key and value length in characters.
pub(crate) const MAX_TAGS: usize = 10;
const MAX_TAG_KEY: usize = 128;
const MAX_TAG_VALUE: usize = 256;
/// The metadata name that stores the ETag.
pub(crate) const ETAG: &str = "ETag";
/// A metadata name reserved by Ozone. It is dropped from user metadata.
const RESERVED: &str = "gdprenabled";

const TYPE: &str = "Content-Type";
const CACHE: &str = "Cache-Control";
const DISPOSITION: &str = "Content-Disposition";
const ENCODING: &str = "Content-Encoding";
const LANGUAGE: &str = "Content-Language";
const EXPIRES: &str = "Expires";

pub(crate) type Pairs = Vec<(String, String)>;

/// The headers that a request stores with a key.
#[derive(Default)]
pub(crate) struct Headers {
    pub(crate) content_type: Option<String>,
    pub(crate) cache_control: Option<String>,
    pub(crate) content_disposition: Option<String>,
    pub(crate) content_encoding: Option<String>,
    pub(crate) content_language: Option<String>,
    pub(crate) expires: Option<String>,
    /// User metadata (`x-amz-meta-*`).
    pub(crate) metadata: Option<Metadata>,
}

impl Headers {
    /// Reads the headers of a request. `metadata` is its decoded user metadata.
    pub(crate) fn new(sent: &HeaderMap, metadata: Option<Metadata>) -> Self {
        let value = |name: &str| text(sent, name).filter(|it| !it.is_empty());
        Self {
            content_type: value(TYPE),
            cache_control: value(CACHE),
            content_disposition: value(DISPOSITION),
            content_encoding: value(ENCODING),
            content_language: value(LANGUAGE),
            expires: value(EXPIRES),
            metadata,
        }
    }

    /// Converts the headers to their stored form. Fails if the user metadata is too large.
    pub(crate) fn into_pairs(self) -> S3Result<Pairs> {
        let mut pairs = user_pairs(self.metadata.unwrap_or_default())?;
        let encoding = self.content_encoding.as_deref().and_then(stored_encoding);
        let system = [
            (TYPE, self.content_type),
            (CACHE, self.cache_control),
            (DISPOSITION, self.content_disposition),
            (ENCODING, encoding),
            (LANGUAGE, self.content_language),
            (EXPIRES, self.expires),
        ];
        let set = |(name, value): (&str, Option<String>)| Some((name.to_owned(), value?));
        pairs.extend(system.into_iter().filter_map(set));
        Ok(pairs)
    }
}

fn user_pairs(metadata: Metadata) -> S3Result<Pairs> {
    let mut pairs: Pairs = metadata
        .into_iter()
        .map(|(name, value)| (name.to_ascii_lowercase(), value))
        .filter(|(name, _)| name != RESERVED)
        .collect();
    pairs.sort();
    let bytes: usize = pairs
        .iter()
        .map(|(name, value)| name.len() + value.len())
        .sum();
    if bytes > MAX_METADATA {
        let message = format!(
            "Your metadata headers exceed the maximum allowed metadata size: {bytes} of {MAX_METADATA} bytes"
        );
        return Err(error_with_message(S3ErrorCode::MetadataTooLarge, message));
    }
    Ok(pairs)
}

/// Removes `aws-chunked` from a `Content-Encoding`: it describes the transfer, not the content.
fn stored_encoding(header: &str) -> Option<String> {
    let codings = header.split(',');
    let stored: Vec<_> = codings
        .filter(|coding| {
            !coding.trim().is_empty() && !coding.trim().eq_ignore_ascii_case("aws-chunked")
        })
        .collect();
    (!stored.is_empty()).then(|| stored.join(",").trim().to_owned())
}

pub(crate) fn http_date(time: &Timestamp) -> S3Result<String> {
    let mut text = Vec::new();
    let written = time.format(TimestampFormat::HttpDate, &mut text);
    written.map_err(|error| s3_error!(error, InvalidArgument, "invalid date"))?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// Converts stored metadata back to headers.
pub(crate) fn from_pairs(pairs: impl IntoIterator<Item = (String, String)>) -> Headers {
    let mut headers = Headers::default();
    let mut metadata = Metadata::default();
    for (name, value) in pairs {
        match name.as_str() {
            ETAG | GDPR_FLAG => {}
            TYPE => headers.content_type = Some(value),
            CACHE => headers.cache_control = Some(value),
            DISPOSITION => headers.content_disposition = Some(value),
            ENCODING => headers.content_encoding = Some(value),
            LANGUAGE => headers.content_language = Some(value),
            EXPIRES => headers.expires = Some(value),
            _ => drop(metadata.insert(name, value)),
        }
    }
    headers.metadata = Some(metadata);
    headers
}

/// Parses and validates a URL-encoded `x-amz-tagging` header: `a=1&b=2`.
pub(crate) fn tags_from_header(header: Option<&str>) -> S3Result<Pairs> {
    let pairs = header
        .unwrap_or_default()
        .split('&')
        .filter(|pair| !pair.is_empty());
    let pairs = pairs.map(|pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        (
            crate::http::uri::unescape(name),
            crate::http::uri::unescape(value),
        )
    });
    check_tags(pairs.collect(), MAX_TAGS)
}

/// Converts and validates the tags of an XML `TagSet`, which may have `limit` tags.
pub(crate) fn tags_from_set(tags: &[Tag], limit: usize) -> S3Result<Pairs> {
    let pair = |tag: &Tag| {
        (
            tag.key.clone().unwrap_or_default(),
            tag.value.clone().unwrap_or_default(),
        )
    };
    check_tags(tags.iter().map(pair).collect(), limit)
}

fn check_tags(mut tags: Pairs, limit: usize) -> S3Result<Pairs> {
    if tags.len() > limit {
        let message = format!("The number of tags cannot be greater than {limit}");
        return Err(error_with_message(S3ErrorCode::InvalidTag, message));
    }
    for (n, (name, value)) in tags.iter().enumerate() {
        let name_fits = !name.is_empty() && name.chars().count() <= MAX_TAG_KEY;
        if !name_fits || name.starts_with("aws:") {
            let message = format!("The TagKey you have provided is invalid: {name:?}");
            return Err(error_with_message(S3ErrorCode::InvalidTag, message));
        }
        if value.chars().count() > MAX_TAG_VALUE {
            let message =
                format!("The TagValue of {name:?} is longer than {MAX_TAG_VALUE} characters");
            return Err(error_with_message(S3ErrorCode::InvalidTag, message));
        }
        let invalid = |c: char| c.is_control() || !is_xml_char(c);
        if name.chars().chain(value.chars()).any(invalid) {
            let message = format!("A tag contains an invalid character: {name:?}={value:?}");
            return Err(error_with_message(S3ErrorCode::InvalidTag, message));
        }
        if tags[..n].iter().any(|(other, _)| other == name) {
            let message = format!("Cannot provide multiple Tags with the same key: {name:?}");
            return Err(error_with_message(S3ErrorCode::InvalidTag, message));
        }
    }
    tags.sort();
    Ok(tags)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_round_trip_through_their_stored_form() {
        let metadata = [
            ("Colour".to_owned(), "grün".to_owned()),
            ("gdprEnabled".into(), "true".into()),
        ];
        let sent = Headers {
            content_type: Some("text/plain".to_owned()),
            content_encoding: Some("gzip,aws-chunked".to_owned()),
            expires: Some("0".to_owned()),
            metadata: Some(metadata.into_iter().collect()),
            ..Headers::default()
        };
        let expires = sent.expires.clone();
        let back = from_pairs(sent.into_pairs().unwrap());
        assert_eq!(back.content_type.as_deref(), Some("text/plain"));
        assert_eq!(back.content_encoding.as_deref(), Some("gzip"));
        assert_eq!(back.expires, expires);
        let metadata = back.metadata.unwrap();
        assert_eq!(metadata.get("colour").map(String::as_str), Some("grün"));
        assert_eq!(metadata.len(), 1);
    }

    #[test]
    fn too_much_metadata_and_bad_tags_are_refused() {
        let metadata = [("a".to_owned(), "x".repeat(MAX_METADATA))];
        let large = Headers {
            metadata: Some(metadata.into_iter().collect()),
            ..Headers::default()
        };
        assert_eq!(
            large.into_pairs().unwrap_err().code(),
            &S3ErrorCode::MetadataTooLarge
        );
        assert_eq!(tags_from_header(Some("a=1&b=%20x&c")).unwrap()[1].1, " x");
        let many: Vec<_> = (0..11).map(|n| format!("k{n}=v")).collect();
        for bad in [
            "=1".to_owned(),
            "a=1&a=2".into(),
            "aws:x=1".into(),
            many.join("&"),
            format!("a={}", "v".repeat(257)),
            format!("{}=v", "k".repeat(129)),
            "a=%01".into(),
            "a%0A=1".into(),
        ] {
            let error = tags_from_header(Some(&bad)).unwrap_err();
            assert_eq!(error.code(), &S3ErrorCode::InvalidTag, "{bad}");
        }
    }
}
