//! Response headers of GetObject and HeadObject.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{
    CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE, EXPIRES,
};
use http::{HeaderMap, HeaderName, HeaderValue};
use s3s::{S3Result, s3_error};

use crate::object::attributes::Headers;

const DEFAULT_CONTENT_TYPE: &str = "binary/octet-stream";
/// Input bytes per RFC 2047 encoded word, which is limited to 75 characters.
const MAX_WORD_BYTES: usize = 45;

/// Sets a header. Fails with `InternalError` if the value is not valid in a header.
pub(crate) fn add(headers: &mut HeaderMap, name: HeaderName, value: String) -> S3Result<()> {
    // The conversions from strings accept only ASCII, but Amazon returns a stored header as it was sent.
    let value = HeaderValue::try_from(value.into_bytes())
        .map_err(|error| s3_error!(error, InternalError, "invalid value for header {name}"))?;
    headers.insert(name, value);
    Ok(())
}

/// Converts an object's stored attributes to response headers.
pub(crate) fn stored(attributes: Headers) -> S3Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    let kind = attributes
        .content_type
        .unwrap_or_else(|| DEFAULT_CONTENT_TYPE.to_owned());
    for (name, value) in [
        (CONTENT_TYPE, Some(kind)),
        (CACHE_CONTROL, attributes.cache_control),
        (CONTENT_DISPOSITION, attributes.content_disposition),
        (CONTENT_ENCODING, attributes.content_encoding),
        (CONTENT_LANGUAGE, attributes.content_language),
        (EXPIRES, attributes.expires),
    ] {
        if let Some(value) = value {
            add(&mut headers, name, value)?;
        }
    }
    for (name, value) in attributes.metadata.unwrap_or_default() {
        let name = HeaderName::try_from(format!("x-amz-meta-{name}"))
            .map_err(|error| s3_error!(error, InternalError, "invalid stored metadata name"))?;
        add(&mut headers, name, encoded(&value))?;
    }
    Ok(headers)
}

/// Encodes text as RFC 2047 encoded words, unless it is printable ASCII.
fn encoded(text: &str) -> String {
    let plain = |byte: u8| byte == b'\t' || (b' '..=b'~').contains(&byte);
    if text.bytes().all(plain) {
        return text.to_owned();
    }
    let mut words = vec![String::new()];
    for character in text.chars() {
        if words.last().map_or(0, String::len) + character.len_utf8() > MAX_WORD_BYTES {
            words.push(String::new());
        }
        if let Some(word) = words.last_mut() {
            word.push(character);
        }
    }
    let words = words
        .iter()
        .map(|word| format!("=?UTF-8?B?{}?=", STANDARD.encode(word)));
    words.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn non_ascii_text_is_encoded_as_in_rfc_2047() {
        assert_eq!(encoded("green, round"), "green, round");
        assert_eq!(encoded("grün"), "=?UTF-8?B?Z3LDvG4=?=");
        let long = encoded(&"ü".repeat(60));
        assert_eq!(long.split(' ').count(), 3);
        assert!(long.split(' ').all(|word| word.len() <= 75), "{long}");
    }
}
