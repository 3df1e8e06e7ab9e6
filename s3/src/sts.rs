//! AssumeRole of the AWS Security Token Service, at the gateway's own address.
//!
//! There are no stored roles: the temporary key has the rights of the caller, narrowed by `Policy`.

use http::{HeaderValue, StatusCode, header};
use ozone_client::wire::om::{CreateS3KeyRequest, S3Key, Status};
use s3s::dto::TimestampFormat;
use s3s::{Body, S3Error, S3Request, S3Response, S3Result};

use crate::error::{custom, is_xml_char, to_s3_error};
use crate::gateway::Gateway;
use crate::http::fields::timestamp;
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

impl Gateway {
    /// STS has its own form of errors.
    pub(crate) async fn sts(&self, request: S3Request<Body>) -> S3Result<S3Response<Body>> {
        let (status, text) = match self.assume_role(request).await {
            Ok(result) => (
                StatusCode::OK,
                format!("<AssumeRoleResponse xmlns=\"{NAMESPACE}\">{result}</AssumeRoleResponse>"),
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
                (
                    error
                        .status_code()
                        .unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
                    text,
                )
            }
        };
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
        let form = request.input.store_all_limited(MAX_FORM).await;
        let form = form.map_err(|error| {
            refusal("ValidationError", format!("cannot read the form: {error}"))
        })?;
        let mut form = parameters(&String::from_utf8_lossy(&form));
        form.extend(parameters(request.uri.query().unwrap_or_default()));
        let field = |name: &str| {
            form.iter()
                .find(|(key, _)| key == name)
                .map(|(_, value)| value.clone())
        };
        if field("Action").as_deref() != Some("AssumeRole") {
            return Err(refusal("InvalidAction", "the only action is AssumeRole"));
        }
        if let Some((name, _)) = form
            .iter()
            .find(|(name, _)| !FIELDS.contains(&name.as_str()) && !is_session_tag(name))
        {
            return Err(refusal(
                "ValidationError",
                format!("{name} is not supported: use {}", FIELDS.join(", ")),
            ));
        }
        let is_repeated = |name: &&str| form.iter().filter(|(key, _)| key == name).count() > 1;
        if let Some(name) = FIELDS.into_iter().find(is_repeated) {
            return Err(refusal(
                "ValidationError",
                format!("{name} is given twice: send it once"),
            ));
        }
        if field("Policy").is_none() {
            check_role(field("RoleArn"), objects.user())?;
        }
        let seconds =
            field("DurationSeconds").map_or(Some(DEFAULT_SECONDS), |text| text.parse().ok());
        let seconds = seconds.filter(|seconds| SECONDS.contains(seconds));
        let out_of_range = || {
            refusal(
                "ValidationError",
                format!(
                    "DurationSeconds must be from {} to {}",
                    SECONDS.start(),
                    SECONDS.end()
                ),
            )
        };
        let wanted = CreateS3KeyRequest {
            user: objects.user().to_owned(),
            lifetime_seconds: Some(seconds.ok_or_else(out_of_range)?),
            parent,
            document: field("Policy"),
            ..Default::default()
        };
        let key = objects
            .create_s3_key(wanted)
            .await
            .map_err(|error| match error.om_status() {
                Some(Status::MalformedPolicy) => {
                    refusal("MalformedPolicyDocument", error.to_string())
                }
                _ => to_s3_error(error),
            })?;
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

fn result(key: &S3Key, session: &str) -> S3Result<String> {
    let mut expiration = Vec::new();
    let expires = timestamp(key.expires_ms().unsigned_abs());
    expires
        .format(TimestampFormat::DateTime, &mut expiration)
        .map_err(S3Error::internal_error)?;
    let (id, session) = (&key.access_id, escaped(session));
    Ok(format!(
        "<AssumeRoleResult><Credentials><AccessKeyId>{id}</AccessKeyId><SecretAccessKey>{}</SecretAccessKey>\
         <SessionToken>{}</SessionToken><Expiration>{}</Expiration></Credentials><AssumedRoleUser>\
         <Arn>arn:aws:sts:::assumed-role/{session}</Arn><AssumedRoleId>{id}</AssumedRoleId></AssumedRoleUser></AssumeRoleResult>",
        key.secret(),
        key.session_token(),
        String::from_utf8_lossy(&expiration),
    ))
}
