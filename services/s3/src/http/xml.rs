//! XML in responses.

use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use s3s::xml::{SerResult, Serialize, Serializer};
use s3s::{Body, S3Error, S3Response, S3Result};

use crate::error::is_xml_char;

pub(crate) const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

fn document(write: impl FnOnce(&mut Serializer<&mut Vec<u8>>) -> SerResult) -> S3Result<Vec<u8>> {
    let mut text = Vec::new();
    let mut xml = Serializer::new(&mut text);
    xml.decl()
        .and_then(|()| write(&mut xml))
        .map_err(S3Error::internal_error)?;
    Ok(text)
}

/// Returns a response with the root element that `write` produces.
pub(crate) fn response(
    write: impl FnOnce(&mut Serializer<&mut Vec<u8>>) -> SerResult,
) -> S3Result<S3Response<Body>> {
    let mut response = S3Response::new(Body::from(document(write)?));
    response
        .headers
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
    Ok(response)
}

/// A response extension with the body that replaces the one from `s3s`.
#[derive(Clone)]
struct Document(Vec<u8>);

/// Writes the document of `response` ahead of `s3s`, which fails on control characters although keys may have them.
/// The caller must then clear the fields that can hold such text.
pub(crate) fn keep_document<T: Serialize>(response: &mut S3Response<T>) -> S3Result<()> {
    let text = document(|xml| response.output.serialize(xml))?;
    response.extensions.insert(Document(text));
    Ok(())
}

/// Gives a response the body from [`keep_document`].
pub(crate) fn restore_document(response: &mut Response<Body>) {
    if let Some(Document(text)) = response.extensions_mut().remove() {
        *response.body_mut() = Body::from(text);
    }
}

/// Writes control characters as references, as Amazon does. Parsers read a literal carriage return as a line feed.
pub(crate) fn escape_controls(response: &mut Response<Body>) {
    let headers = response.headers();
    // Only the content of an object has ranges.
    if headers.contains_key(http::header::ACCEPT_RANGES)
        || headers
            .get(CONTENT_TYPE)
            .is_none_or(|it| it != "application/xml")
    {
        return;
    }
    let body = response.body().bytes().unwrap_or_default();
    if !may_have_controls(&body) {
        return;
    }
    let is_control = |character: char| character == '\r' || !is_xml_char(character);
    let Some(text) = str::from_utf8(&body)
        .ok()
        .filter(|text| text.contains(is_control))
    else {
        return;
    };
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match is_control(character) {
            true => escaped += &format!("&#x{:x};", u32::from(character)),
            false => escaped.push(character),
        }
    }
    *response.body_mut() = Body::from(escaped);
}

/// Looks for ASCII controls and the first byte of U+FFFE and U+FFFF. Without an early exit, the loop is vectorised.
fn may_have_controls(text: &[u8]) -> bool {
    let is_suspect = |byte: u8| (byte < b' ' && byte != b'\t' && byte != b'\n') || byte == 0xef;
    text.iter().fold(false, |found, it| found | is_suspect(*it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quick_check_misses_no_control() {
        for character in ('\0'..=char::MAX).filter(|it| *it == '\r' || !is_xml_char(*it)) {
            assert!(may_have_controls(format!("<a>{character}</a>").as_bytes()));
        }
        assert!(!may_have_controls("<a>\tä\n</a>".as_bytes()));
    }
}
