//! The AWS Security Token Service, at the gateway's own address.
//!
//! With AssumeRole, the temporary key has the rights of the caller, narrowed by `Policy`. [`web_identity`] serves the
//! callers that have a token instead of a key.

pub(crate) mod web_identity;

use std::collections::HashSet;

use http::{HeaderValue, StatusCode, Uri, header};
use ozone_client::ClientError;
use ozone_client::wire::om::{CreateS3KeyRequest, S3Key, Status};
use s3s::{Body, S3Error, S3Request, S3Response, S3Result};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::error::{custom, is_xml_char, to_s3_error};
use crate::gateway::Gateway;
use crate::http::uri::parameters;

/// Maximum size of the form in bytes.
const MAX_FORM: usize = 8 << 10;
/// The lifetime of a key in seconds, as in AWS: its default and its limits.
const DEFAULT_SECONDS: u32 = 3600;
const SECONDS: std::ops::RangeInclusive<u32> = 900..=12 * 3600;
const FIELDS: [&str; 6] = [
    "Action",
    "Version",
    "RoleArn",
    "RoleSessionName",
    "DurationSeconds",
    "Policy",
];
const ACTIONS: &str =
    "the actions are AssumeRole with a signature, and AssumeRoleWithWebIdentity without one";
const NAMESPACE: &str = "https://sts.amazonaws.com/doc/2011-06-15/";

fn refusal(code: &'static str, message: impl Into<String>) -> S3Error {
    let status = if code == "AccessDenied" {
        StatusCode::FORBIDDEN
    } else {
        StatusCode::BAD_REQUEST
    };
    custom(code, status, message.into())
}

/// Refuses to give all rights of `user` to a request for another role, which expects the limits of that role.
fn check_role(arn: Option<String>, user: &str) -> S3Result<()> {
    match arn {
        Some(arn) if !arn.ends_with(&format!(":role/{user}")) => Err(refusal(
            "AccessDenied",
            format!(
                "the role {arn} does not exist: send its rights as Policy, or name role/{user} for all of your own"
            ),
        )),
        _ => Ok(()),
    }
}

/// Table catalogs label their sessions. Such tags restrict nothing, because the OM refuses policies that test them.
fn is_session_tag(field: &str) -> bool {
    field.starts_with("Tags.member.") || field.starts_with("TransitiveTagKeys.member.")
}

fn escaped(text: &str) -> String {
    text.replace(|c| !is_xml_char(c), "")
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}

/// The fields of a request, from its body and its query.
struct Form(Vec<(String, String)>);

impl Form {
    fn parse(body: &[u8], uri: &Uri) -> Self {
        let mut form = parameters(&String::from_utf8_lossy(body));
        form.extend(parameters(uri.query().unwrap_or_default()));
        Self(form)
    }

    fn field(&self, name: &str) -> Option<String> {
        let found = self.0.iter().find(|(key, _)| key == name);
        found.map(|(_, value)| value.clone())
    }

    /// Refuses repeated fields, and unknown ones, which may be restrictions.
    fn check(&self, further: impl Fn(&str) -> bool) -> S3Result<()> {
        let mut names = self.0.iter().map(|(name, _)| name.as_str());
        if let Some(name) = names.find(|name| !FIELDS.contains(name) && !further(name)) {
            return Err(refusal(
                "ValidationError",
                format!("{name} is not supported: use {}", FIELDS.join(", ")),
            ));
        }
        let mut seen = HashSet::new();
        match self.0.iter().find(|(name, _)| !seen.insert(name)) {
            Some((name, _)) => Err(refusal(
                "ValidationError",
                format!("{name} is given twice: send it once"),
            )),
            None => Ok(()),
        }
    }

    fn seconds(&self) -> S3Result<u32> {
        let seconds = self
            .field("DurationSeconds")
            .map_or(Some(DEFAULT_SECONDS), |text| text.parse().ok());
        seconds
            .filter(|seconds| SECONDS.contains(seconds))
            .ok_or_else(|| {
                let (least, most) = SECONDS.into_inner();
                refusal(
                    "ValidationError",
                    format!("DurationSeconds must be from {least} to {most}"),
                )
            })
    }
}

/// Returns the status and the XML of the reply to `action`. STS has its own form of errors.
fn document(action: &str, outcome: &S3Result<String>) -> (StatusCode, String) {
    match outcome {
        Ok(result) => (
            StatusCode::OK,
            format!(
                "<{action}Response xmlns=\"{NAMESPACE}\"><{action}Result>{result}</{action}Result></{action}Response>"
            ),
        ),
        Err(error) => {
            let (code, message) = (
                error.code().as_str(),
                escaped(error.message().unwrap_or_default()),
            );
            let text = format!(
                "<ErrorResponse xmlns=\"{NAMESPACE}\"><Error><Type>Sender</Type><Code>{code}</Code>\
                 <Message>{message}</Message></Error></ErrorResponse>"
            );
            (status_of(error), text)
        }
    }
}

fn status_of(error: &S3Error) -> StatusCode {
    error
        .status_code()
        .unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

fn sts_error(error: ClientError) -> S3Error {
    match error.om_status() {
        Some(Status::MalformedPolicy) => refusal("MalformedPolicyDocument", error.to_string()),
        Some(Status::InvalidToken) => refusal("InvalidIdentityToken", error.to_string()),
        Some(Status::IssuerUnavailable) => custom(
            "IDPCommunicationError",
            StatusCode::SERVICE_UNAVAILABLE,
            error.to_string(),
        ),
        _ => to_s3_error(error),
    }
}

impl Gateway {
    /// Answers a signed request.
    pub(crate) async fn sts(&self, request: S3Request<Body>) -> S3Result<S3Response<Body>> {
        let (status, text) = document("AssumeRole", &self.assume_role(request).await);
        let mut response = S3Response::with_status(Body::from(text), status);
        response
            .headers
            .insert(header::CONTENT_TYPE, HeaderValue::from_static("text/xml"));
        Ok(response)
    }

    async fn assume_role(&self, mut request: S3Request<Body>) -> S3Result<String> {
        let parent = request
            .credentials
            .as_ref()
            .map(|signed| signed.access_key.clone());
        let objects = self.objects(&request).await?;
        let form = request.input.store_all_limited(MAX_FORM).await;
        let form = form.map_err(|error| {
            refusal("ValidationError", format!("cannot read the form: {error}"))
        })?;
        let form = Form::parse(&form, &request.uri);
        let field = |name: &str| form.field(name);
        if field("Action").as_deref() != Some("AssumeRole") {
            return Err(refusal("InvalidAction", ACTIONS));
        }
        if parent.is_none()
            || !self
                .users
                .is_unrestricted(parent.as_deref().unwrap_or_default())
                .await?
        {
            return Err(refusal(
                "AccessDenied",
                "AssumeRole needs a permanent key without a policy",
            ));
        }
        form.check(is_session_tag)?;
        if field("Policy").is_none() {
            check_role(field("RoleArn"), objects.user())?;
        }
        let wanted = CreateS3KeyRequest {
            user: objects.user().to_owned(),
            lifetime_seconds: Some(form.seconds()?),
            parent,
            document: field("Policy"),
            ..Default::default()
        };
        let key = objects
            .accounts()
            .create_s3_key(wanted)
            .await
            .map_err(sts_error)?;
        result(
            &key,
            &format!(
                "{}/{}",
                objects.user(),
                field("RoleSessionName").unwrap_or_default()
            ),
        )
    }
}

/// In whole seconds, because some clients refuse fractions.
fn expiration(key: &S3Key) -> S3Result<String> {
    let time = OffsetDateTime::from_unix_timestamp(key.expires_ms() / 1000);
    let time = time.map_err(S3Error::internal_error)?;
    time.format(&Rfc3339).map_err(S3Error::internal_error)
}

fn result(key: &S3Key, session: &str) -> S3Result<String> {
    let (id, session) = (&key.access_id, escaped(session));
    Ok(format!(
        "<Credentials><AccessKeyId>{id}</AccessKeyId><SecretAccessKey>{}</SecretAccessKey>\
         <SessionToken>{}</SessionToken><Expiration>{}</Expiration></Credentials><AssumedRoleUser>\
         <Arn>arn:aws:sts:::assumed-role/{session}</Arn><AssumedRoleId>{id}</AssumedRoleId></AssumedRoleUser>",
        key.secret(),
        key.session_token(),
        expiration(key)?,
    ))
}
