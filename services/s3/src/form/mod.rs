//! Uploads by HTML forms. A form becomes the PutObject of its signer, so all rules of that operation hold for it.
//!
//! `s3s` would keep the whole file in memory, even for an unsigned form.

mod parser;
mod policy;
mod signature;

use std::ops::RangeInclusive;

use http::header::{AUTHORIZATION, CONTENT_TYPE, ETAG, LOCATION};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode};
use http_body_util::StreamBody;
use hyper::body::Frame;
use ozone_gateway::BODY_TIMEOUT;
use s3s::auth::{Credentials, S3Auth};
use s3s::dto::{PostResponse, Tagging};
use s3s::xml::{Deserialize, Deserializer, Serialize};
use s3s::{Body, S3Error, S3ErrorCode, S3Result, s3_error};

use self::parser::{Fields, Parser};
use crate::auth::facts::FormDate;
use crate::error::error_with_message;
use crate::http::address::Address;
use crate::http::uri::{bucket_and_key, bucket_of, escape};
use crate::http::xml;
use crate::object::attributes::{MAX_TAGS, tags_from_set};
use crate::object::get_request::text;

/// The fields that act as the headers of their names, besides `x-amz-*`.
const HEADER_FIELDS: [&str; 9] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-md5",
    "content-type",
    "expires",
    "if-match",
    "if-none-match",
];

/// A request extension with the verified signer of a request that reaches `s3s` without its signature.
#[derive(Clone)]
pub(crate) struct Signer(pub(crate) Credentials);

/// A form that its policy allows.
pub(crate) struct Form {
    fields: Fields,
    /// The URL of the new object.
    location: String,
}

/// Whether `s3s` might take the request for a form.
pub(crate) fn is_form(request: &Parts) -> bool {
    let types = request.headers.get_all(CONTENT_TYPE);
    request.method == Method::POST
        && types.iter().any(|kind| {
            let kind = kind.as_bytes().to_ascii_lowercase();
            kind.trim_ascii_start().starts_with(b"multipart/form-data")
        })
}

fn required<'a>(fields: &'a Fields, name: &str) -> S3Result<&'a str> {
    let value = fields
        .get(name)
        .map(String::as_str)
        .filter(|it| !it.is_empty());
    value.ok_or_else(|| {
        s3_error!(
            InvalidArgument,
            "The form needs the field {} before its file",
            name
        )
    })
}

fn invalid_field(name: &str) -> S3Error {
    error_with_message(
        S3ErrorCode::InvalidArgument,
        format!("The field {name} is not valid"),
    )
}

impl Form {
    /// Verifies a form, turns `request` into a PutObject, and returns its body.
    pub(crate) async fn open(
        request: &mut Parts,
        body: Body,
        secrets: &impl S3Auth,
    ) -> S3Result<(Self, Body)> {
        let bucket = bucket_of(request.uri.path());
        let has_more = bucket_and_key(request.uri.path()).is_some()
            || request.uri.query().is_some_and(|it| !it.is_empty());
        if bucket.is_empty() || has_more || request.headers.contains_key(AUTHORIZATION) {
            return Err(s3_error!(
                MethodNotAllowed,
                "Send a form to the plain address of a bucket, with the signature among its fields"
            ));
        }
        let mut parser = Parser::new(
            &text(&request.headers, CONTENT_TYPE).unwrap_or_default(),
            body,
        )?;
        let fields = tokio::time::timeout(BODY_TIMEOUT, parser.fields()).await;
        let mut fields =
            fields.map_err(|_| s3_error!(RequestTimeout, "timed out reading the form"))??;
        let key = required(&fields, "key")?;
        let location = Address::of(&request.extensions).url(&bucket, key);
        request.uri = format!("/{}/{}", escape(&bucket), escape(key))
            .parse()
            .map_err(|_| invalid_field("key"))?;
        request.method = Method::PUT;
        fields.insert("bucket".to_owned(), bucket);
        if let Some(signer) = signature::verify(&fields, secrets).await? {
            request.extensions.insert(Signer(signer));
        }
        if fields.contains_key("x-amz-signature") && !fields.contains_key("awsaccesskeyid") {
            let date = FormDate::parse(required(&fields, "x-amz-date")?)
                .ok_or_else(|| invalid_field("x-amz-date"))?;
            request.extensions.insert(date);
        }
        let sizes = policy::check(&fields)?;
        request.headers = headers(&request.headers, &fields)?;
        Ok((Self { fields, location }, content(parser, sizes)))
    }

    /// Turns the response to the PutObject into the one that the form asks for.
    pub(crate) fn finish(&self, mut response: Response<Body>) -> S3Result<Response<Body>> {
        if !response.status().is_success() {
            return Ok(response);
        }
        let field = |name: &str| self.fields.get(name).map_or("", String::as_str);
        let etag = text(response.headers(), ETAG).unwrap_or_default();
        let stored = PostResponse {
            location: &self.location,
            bucket: field("bucket"),
            key: field("key"),
            etag: &etag,
        };
        let redirect = ["success_action_redirect", "redirect"]
            .into_iter()
            .find_map(|name| redirect(field(name), &stored));
        *response.status_mut() = match (&redirect, field("success_action_status")) {
            (Some(_), _) => StatusCode::SEE_OTHER,
            (None, "200") => StatusCode::OK,
            (None, "201") => StatusCode::CREATED,
            (None, _) => StatusCode::NO_CONTENT,
        };
        if let Some(location) = redirect.or_else(|| self.location.parse().ok()) {
            response.headers_mut().insert(LOCATION, location);
        }
        if response.status() == StatusCode::CREATED {
            let document = xml::response(|out| stored.serialize(out))?;
            response.headers_mut().extend(document.headers);
            *response.body_mut() = document.output;
        }
        Ok(response)
    }
}

/// Adds the new object to the query of `url`. Returns `None` if that is no web address.
fn redirect(url: &str, stored: &PostResponse<'_>) -> Option<HeaderValue> {
    if !url.starts_with("http://") && !url.starts_with("https://") {
        return None;
    }
    let (url, fragment) = url.split_at(url.find('#').unwrap_or(url.len()));
    let joint = if url.contains('?') { '&' } else { '?' };
    let [bucket, key, etag] = [stored.bucket, stored.key, stored.etag].map(escape);
    let url = format!("{url}{joint}bucket={bucket}&key={key}&etag={etag}{fragment}");
    HeaderValue::from_bytes(url.as_bytes()).ok()
}

/// Returns the headers of the PutObject. Only fields describe the object, because the policy does not cover `sent`.
fn headers(sent: &HeaderMap, fields: &Fields) -> S3Result<HeaderMap> {
    let is_of_object = |name: &str| name.starts_with("x-amz-") || HEADER_FIELDS.contains(&name);
    let mut headers = HeaderMap::new();
    for (name, value) in sent {
        if name.as_str().starts_with("if-")
            || (name.as_str().starts_with("x-amz-") && name != "x-amz-user-agent")
        {
            return Err(s3_error!(
                InvalidArgument,
                "Send {} as a field of the form, not as a header",
                name
            ));
        }
        if !is_of_object(name.as_str()) && name != "content-length" && name != "transfer-encoding" {
            headers.append(name, value.clone());
        }
    }
    for (name, value) in fields.iter().filter(|(_, value)| !value.is_empty()) {
        let (header, value) = match name.as_str() {
            "acl" => ("x-amz-acl", value.clone()),
            "tagging" => ("x-amz-tagging", tagging(value)?),
            // These would select another operation, or another encoding of the body.
            "x-amz-copy-source" | "x-amz-content-sha256" => return Err(invalid_field(name)),
            name if is_of_object(name) && !signature::FIELDS.contains(&name) => {
                (name, value.clone())
            }
            _ => continue,
        };
        let header = HeaderName::try_from(header).map_err(|_| invalid_field(name))?;
        headers.append(
            header,
            HeaderValue::from_bytes(value.as_bytes()).map_err(|_| invalid_field(name))?,
        );
    }
    Ok(headers)
}

/// Converts a `Tagging` document to the value of `x-amz-tagging`.
fn tagging(document: &str) -> S3Result<String> {
    let parsed = Tagging::deserialize(&mut Deserializer::new(document.as_bytes()));
    let tags = tags_from_set(
        &parsed.map_err(|_| s3_error!(MalformedXML))?.tag_set,
        MAX_TAGS,
    )?;
    let pairs = tags
        .iter()
        .map(|(key, value)| format!("{}={}", escape(key), escape(value)));
    Ok(pairs.collect::<Vec<_>>().join("&"))
}

/// Streams the file. It ends with an error if its size is not among `sizes`.
fn content(parser: Parser, sizes: RangeInclusive<u64>) -> Body {
    let (least, most) = sizes.into_inner();
    let frames = futures::stream::try_unfold(
        (parser, 0),
        move |(mut parser, before): (Parser, u64)| async move {
            let data = parser.content().await?;
            let size = before + data.as_ref().map_or(0, |data| data.len() as u64);
            match data {
                _ if size > most => Err(s3_error!(
                    EntityTooLarge,
                    "The policy allows at most {} bytes",
                    most
                )),
                None if size < least => Err(s3_error!(
                    EntityTooSmall,
                    "The policy demands at least {} bytes",
                    least
                )),
                data => Ok(data.map(|data| (Frame::data(data), (parser, size)))),
            }
        },
    );
    Body::http_body_unsync(StreamBody::new(frames))
}
