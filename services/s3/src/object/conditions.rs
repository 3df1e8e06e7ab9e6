//! Conditional requests: `If-Match` and related headers, with the precedence of RFC 9110.

use s3s::dto::{ETagCondition, Timestamp};
use s3s::{S3ErrorCode, S3Result, s3_error};

use crate::error::precondition_failed;

const IF_MATCH: &str = "If-Match";
const IF_NONE_MATCH: &str = "If-None-Match";
const IF_MODIFIED_SINCE: &str = "If-Modified-Since";
const IF_UNMODIFIED_SINCE: &str = "If-Unmodified-Since";

/// The ETags of a condition.
pub(crate) enum ETags {
    /// `*`
    Any,
    List(Vec<String>),
}

/// The preconditions of a request.
#[derive(Default)]
pub(crate) struct Conditions {
    pub(crate) if_match: Option<ETags>,
    pub(crate) if_none_match: Option<ETags>,
    pub(crate) if_modified_since: Option<Timestamp>,
    pub(crate) if_unmodified_since: Option<Timestamp>,
}

/// The values that preconditions are evaluated against.
pub(crate) struct State<'a> {
    pub(crate) etag: &'a str,
    /// Milliseconds since the epoch.
    pub(crate) modified_ms: u64,
    /// Milliseconds since the epoch.
    pub(crate) now_ms: u64,
}

impl ETags {
    /// Converts a condition parsed by `s3s`, which has at most one ETag.
    pub(crate) fn of(condition: &ETagCondition) -> Self {
        match condition.as_etag() {
            None => Self::Any,
            Some(etag) => Self::List(vec![etag.value().to_owned()]),
        }
    }

    /// Parses a header value: `"a", W/"b"`, or `*`. Accepts unquoted ETags, which some clients send.
    pub(crate) fn parse(list: &str) -> Self {
        let mut rest = list.trim();
        if rest == "*" {
            return Self::Any;
        }
        let mut tags = Vec::new();
        while !rest.is_empty() {
            let quoted = rest.strip_prefix("W/").unwrap_or(rest).strip_prefix('"');
            let (tag, tail) = match quoted {
                Some(inside) => inside.split_once('"').unwrap_or((inside, "")),
                None => rest.split_once(',').unwrap_or((rest, "")),
            };
            tags.push(tag.trim().to_owned());
            rest = tail.trim_start_matches([',', ' ', '\t']);
        }
        Self::List(tags)
    }

    /// Uses weak comparison, because clients send back ETags that a proxy has weakened.
    fn matches(&self, etag: &str) -> bool {
        match self {
            Self::Any => true,
            Self::List(tags) => tags.iter().any(|tag| tag == etag),
        }
    }
}

/// Returns whole seconds since the epoch, the resolution of HTTP dates.
fn seconds(time: &Timestamp) -> i64 {
    s3s_time(time).unix_timestamp()
}

fn s3s_time(time: &Timestamp) -> time::OffsetDateTime {
    time.clone().into()
}

impl Conditions {
    /// Whether the request has a condition.
    pub(crate) fn any(&self) -> bool {
        self.if_match.is_some()
            || self.if_none_match.is_some()
            || self.if_modified_since.is_some()
            || self.if_unmodified_since.is_some()
    }

    /// Returns the header name of the first failed condition.
    fn failed(&self, key: &State<'_>) -> Option<&'static str> {
        let modified = (key.modified_ms / 1000).cast_signed();
        match (&self.if_match, &self.if_unmodified_since) {
            (Some(tags), _) if !tags.matches(key.etag) => return Some(IF_MATCH),
            (None, Some(since)) if modified > seconds(since) => return Some(IF_UNMODIFIED_SINCE),
            _ => {}
        }
        match (&self.if_none_match, &self.if_modified_since) {
            (Some(tags), _) if tags.matches(key.etag) => Some(IF_NONE_MATCH),
            // A date in the future is invalid and is ignored.
            (None, Some(since))
                if modified <= seconds(since)
                    && seconds(since) <= (key.now_ms / 1000).cast_signed() =>
            {
                Some(IF_MODIFIED_SINCE)
            }
            _ => None,
        }
    }

    /// Checks the conditions of a read: 412 when the key changed, 304 when the client has it already.
    pub(crate) fn check(&self, key: &State<'_>) -> S3Result<()> {
        match self.failed(key) {
            None => Ok(()),
            Some(IF_NONE_MATCH | IF_MODIFIED_SINCE) => Err(s3_error!(NotModified, "Not Modified")),
            Some(condition) => Err(precondition_failed(condition)),
        }
    }

    /// Like `check`, for a copy source. Every failure is a 412, because no client cache is involved.
    pub(crate) fn check_source(&self, key: &State<'_>) -> S3Result<()> {
        let failed = self.failed(key);
        let failed = failed.map(|name| precondition_failed(&format!("x-amz-copy-source-{name}")));
        failed.map_or(Ok(()), Err)
    }
}

/// Returns the preconditions of a write: whether the key must be absent, and the ETag it must have.
pub(crate) fn for_write(
    if_match: Option<&ETagCondition>,
    if_none_match: Option<&ETagCondition>,
) -> S3Result<(bool, Option<String>)> {
    if if_none_match.is_some_and(|condition| !condition.is_any()) {
        let message = "writes support only If-None-Match: *";
        return Err(crate::error::error_with_message(
            S3ErrorCode::NotImplemented,
            message,
        ));
    }
    let etag = if_match.map(|condition| match condition.as_etag() {
        Some(etag) => etag.value().to_owned(),
        None => "*".to_owned(),
    });
    Ok((if_none_match.is_some(), etag))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Timestamp {
        time::OffsetDateTime::from_unix_timestamp(seconds)
            .unwrap()
            .into()
    }

    fn check(conditions: Conditions) -> Option<S3ErrorCode> {
        let key = State {
            etag: "abc",
            modified_ms: 100_900,
            now_ms: 200_000,
        };
        conditions.check(&key).err().map(|e| e.code().clone())
    }

    #[test]
    fn a_list_matches_each_of_its_etags() {
        for list in [
            "\"x\", \"abc\"",
            "W/\"abc\",\"y\"",
            "abc",
            "x,abc",
            "*",
            " \"x,y\" ,\"abc\" ",
        ] {
            assert!(ETags::parse(list).matches("abc"), "{list}");
        }
        for list in ["\"x, abc\"", "\"ab\"", "", "\"abcd\"", "\"*\""] {
            assert!(!ETags::parse(list).matches("abc"), "{list}");
        }
    }

    #[test]
    fn etag_conditions_take_precedence_over_dates() {
        let same = || Some(ETags::parse("abc"));
        let other = || Some(ETags::parse("abd"));
        let (early, late, future) = (Some(at(50)), Some(at(150)), Some(at(300)));
        let none = Conditions::default;
        let failed = Some(S3ErrorCode::PreconditionFailed);
        let not_modified = Some(S3ErrorCode::NotModified);
        assert_eq!(check(none()), None);
        let unequal = Conditions {
            if_match: other(),
            ..none()
        };
        assert_eq!(check(unequal), failed);
        let newer = Conditions {
            if_unmodified_since: early.clone(),
            ..none()
        };
        assert_eq!(check(newer), failed);
        let both = Conditions {
            if_match: same(),
            if_unmodified_since: early,
            ..none()
        };
        assert_eq!(check(both), None);
        let equal = Conditions {
            if_none_match: same(),
            ..none()
        };
        assert_eq!(check(equal), not_modified);
        let older = Conditions {
            if_modified_since: late.clone(),
            ..none()
        };
        assert_eq!(check(older), not_modified);
        let in_future = Conditions {
            if_modified_since: future,
            ..none()
        };
        assert_eq!(check(in_future), None);
        let both = Conditions {
            if_none_match: other(),
            if_modified_since: late,
            ..none()
        };
        assert_eq!(check(both), None);
    }
}
