//! Decodes the path and the query of a request.

use http::{Method, Uri};

/// Returns the decoded bucket and key, or `None` if the path has no key.
pub(crate) fn bucket_and_key(path: &str) -> Option<(String, String)> {
    let path = decode(path, false);
    let (bucket, key) = path.strip_prefix('/')?.split_once('/')?;
    (!key.is_empty()).then(|| (bucket.to_owned(), key.to_owned()))
}

/// Returns the decoded bucket name; empty for the root.
pub(crate) fn bucket_of(path: &str) -> String {
    let path = decode(path, false);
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

/// Percent-decodes a query or form value.
pub(crate) fn unescape(text: &str) -> String {
    decode(text, true)
}

/// Percent-decodes `text`. With `plus`, `+` becomes a space, as in queries but not in paths.
fn decode(text: &str, plus: bool) -> String {
    let bytes = text.as_bytes();
    let mut out = Vec::with_capacity(bytes.len());
    let mut at = 0;
    while at < bytes.len() {
        let code = (bytes[at] == b'%')
            .then(|| text.get(at + 1..at + 3))
            .flatten()
            // `from_str_radix` would accept a leading `+`.
            .filter(|code| code.bytes().all(|digit| digit.is_ascii_hexdigit()));
        match code.and_then(|code| u8::from_str_radix(code, 16).ok()) {
            Some(byte) => {
                out.push(byte);
                at += 3;
            }
            None => {
                let space = plus && bytes[at] == b'+';
                out.push(if space { b' ' } else { bytes[at] });
                at += 1;
            }
        }
    }
    String::from_utf8_lossy(&out).into_owned()
}

/// Whether the request is for the Security Token Service: S3 has no POST to the root.
pub(crate) fn is_sts(method: &Method, uri: &Uri) -> bool {
    *method == Method::POST && uri.path() == "/"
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
        assert_eq!(decode("%4a%4A", false), "JJ");
        for literal in ["%+A", "%-1", "%4", "%4g", "%ü"] {
            assert_eq!(decode(literal, false), literal);
        }
        assert_eq!(decode("%+A", true), "% A");
    }
}
