//! Collects the values of condition keys from a request. The OM evaluates the policies.

use http::{Method, header};
use ozone_client::proto::RequestFacts;
use s3s::S3Request;
use time::macros::format_description;
use time::{OffsetDateTime, PrimitiveDateTime};

use super::signature::{Presigned, UNSIGNED, presigned};
use crate::error::MAX_SKEW;
use crate::http::uri::{parameters, unescape};

/// A request extension with the `x-amz-date` of a form that is signed with Version 4.
#[derive(Clone)]
pub(crate) struct FormDate(OffsetDateTime);

impl FormDate {
    /// Returns `None` for a malformed or future time, which would evade a limit on the age of signatures.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let latest = OffsetDateTime::now_utc() + std::time::Duration::from_secs(MAX_SKEW);
        signing_time(text).filter(|it| *it <= latest).map(Self)
    }
}

fn signing_time(text: &str) -> Option<OffsetDateTime> {
    let format = format_description!("[year][month][day]T[hour][minute][second]Z");
    Some(PrimitiveDateTime::parse(text, format).ok()?.assume_utc())
}

type Query = [(String, String)];

fn parameter<'q>(query: &'q Query, name: &str) -> Option<&'q str> {
    let found = query.iter().find(|(key, _)| key == name);
    found.map(|(_, value)| value.as_str())
}

/// Returns the condition key of a header.
fn key_of(header: &str) -> Option<String> {
    match (header, header.strip_prefix("x-amz-")) {
        ("referer", _) => Some("aws:referer".to_owned()),
        ("user-agent", _) => Some("aws:useragent".to_owned()),
        (_, Some(name)) if name.starts_with("object-lock-") => Some(format!("s3:{name}")),
        (_, Some(name)) if name.starts_with("grant-") => Some(format!("s3:{header}")),
        ("if-match" | "if-none-match", _)
        | (
            _,
            Some(
                "acl"
                | "copy-source"
                | "metadata-directive"
                | "object-ownership"
                | "storage-class"
                | "server-side-encryption"
                | "server-side-encryption-aws-kms-key-id"
                | "server-side-encryption-customer-algorithm",
            ),
        ) => Some(format!("s3:{header}")),
        _ => None,
    }
}

pub(super) fn of<T>(request: &S3Request<T>, query: &Query, is_secure: bool) -> RequestFacts {
    let has = |name: &str| parameter(query, name).is_some();
    let mut facts = RequestFacts {
        continues_upload: has("uploadId"),
        ..RequestFacts::of_transport(is_secure)
    };
    let headers = &request.headers;
    // A header that the operation ignores must not satisfy a condition.
    let has_body_instead = has("tagging") || has("retention") || has("legal-hold");
    let copies_tags = headers.contains_key("x-amz-copy-source")
        && headers
            .get("x-amz-tagging-directive")
            .is_none_or(|it| it != "REPLACE");
    for (name, value) in headers.iter().filter(|(_, value)| !value.is_empty()) {
        let (name, value) = (name.as_str(), String::from_utf8_lossy(value.as_bytes()));
        if name == "x-amz-tagging" && !has_body_instead && !copies_tags {
            for (name, value) in parameters(&value) {
                facts.add_tag(&name, &value);
            }
        }
        let Some(key) = key_of(name) else { continue };
        // A policy must see one spelling of each value.
        match name {
            "x-amz-copy-source" => {
                let path = unescape(value.split("?versionId=").next().unwrap_or_default());
                facts.add(key, path.trim_start_matches('/'));
            }
            "x-amz-acl" => facts.add(key, value.trim().to_ascii_lowercase()),
            _ if has_body_instead && name.starts_with("x-amz-object-lock-") => {}
            _ => facts.add(key, value),
        }
    }
    for (name, value) in query {
        if name == "delimiter" || name == "max-keys" {
            facts.add(format!("s3:{name}"), value);
        }
    }
    if request.method == Method::PUT || request.method == Method::POST {
        let publishes = !(has("uploads")
            || has("partNumber")
            || has("acl")
            || has("delete")
            || has_body_instead);
        facts.add("s3:objectcreationoperation", publishes.to_string());
    }
    if request.credentials.is_some() {
        add_signature(&mut facts, request, query);
    }
    facts
}

fn add_signature<T>(facts: &mut RequestFacts, request: &S3Request<T>, query: &Query) {
    let of_form = request.extensions.get::<FormDate>().map(|it| it.0);
    let (place, is_v4) = match (presigned(query), request.headers.get(header::AUTHORIZATION)) {
        (Some(version), _) => ("REST-QUERY-STRING", version == Presigned::V4),
        (None, Some(value)) => ("REST-HEADER", value.as_bytes().starts_with(b"AWS4")),
        (None, None) => ("POST", of_form.is_some()),
    };
    facts.add("s3:authtype", place);
    facts.add(
        "s3:signatureversion",
        if is_v4 { "AWS4-HMAC-SHA256" } else { "AWS" },
    );
    // No other signature covers the content, whatever the header claims.
    let hash = request
        .headers
        .get("x-amz-content-sha256")
        .filter(|_| is_v4 && place == "REST-HEADER");
    facts.add(
        "s3:x-amz-content-sha256",
        hash.and_then(|it| it.to_str().ok()).unwrap_or(UNSIGNED),
    );
    let of_link = parameter(query, "X-Amz-Date").and_then(signing_time);
    if let Some(signed) = of_link.or(of_form).filter(|_| is_v4) {
        let age = OffsetDateTime::now_utc() - signed;
        facts.add("s3:signatureage", age.whole_milliseconds().to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_form_cannot_hide_the_age_of_its_signature() {
        assert!(FormDate::parse("20200101T000000Z").is_some());
        for bad in ["today", "29990101T000000Z"] {
            assert!(FormDate::parse(bad).is_none(), "{bad}");
        }
    }
}
