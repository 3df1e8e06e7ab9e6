//! Decodes the path and the query of a request.

use http::{Method, Uri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// Returns the decoded bucket and key, or `None` if the path has no key.
pub(crate) fn bucket_and_key(path: &str) -> Option<(String, String)> {
    let path = decode(path);
    let (bucket, key) = path.strip_prefix('/')?.split_once('/')?;
    (!key.is_empty()).then(|| (bucket.to_owned(), key.to_owned()))
}

/// Returns the decoded bucket name; empty for the root.
pub(crate) fn bucket_of(path: &str) -> String {
    let path = decode(path);
    let bucket = path.strip_prefix('/').unwrap_or(&path).split('/').next();
    bucket.unwrap_or_default().to_owned()
}

/// Splits a query into decoded names and values. Checks must see the same names as `s3s`, which decodes them too.
pub(crate) fn parameters(query: &str) -> Vec<(String, String)> {
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    pairs
        .map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            (unescape(name), unescape(value))
        })
        .collect()
}

pub(crate) fn has_parameter(uri: &Uri, name: &str) -> bool {
    parameters(uri.query().unwrap_or_default())
        .iter()
        .any(|(found, _)| found == name)
}

/// Percent-decodes a query or form value, in which `+` is a space.
pub(crate) fn unescape(text: &str) -> String {
    decode(&text.replace('+', " "))
}

/// Percent-encodes, but keeps `/`. Not every client reads `+` as a space.
pub(crate) fn escape(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'_')
        .remove(b'.')
        .remove(b'*')
        .remove(b'/');
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// Whether the request is for the Security Token Service: S3 has no POST to the root.
pub(crate) fn is_sts(method: &Method, uri: &Uri) -> bool {
    *method == Method::POST && uri.path() == "/"
}

/// Percent-decodes a path.
pub(crate) fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_splits_into_bucket_and_key() {
        let found = bucket_and_key("/b/a%20b+c/").unwrap();
        assert_eq!(found, ("b".to_owned(), "a b+c/".to_owned()));
        assert_eq!(bucket_and_key("/b//a").unwrap().1, "/a");
        for none in ["/", "/b", "/b/"] {
            assert_eq!(bucket_and_key(none), None);
        }
    }

    #[test]
    fn an_escape_requires_two_hex_digits() {
        assert_eq!(decode("%4a%4A"), "JJ");
        for literal in ["%+A", "%-1", "%4", "%4g", "%ü"] {
            assert_eq!(decode(literal), literal);
        }
        assert_eq!(unescape("%+A"), "% A");
    }
}
