//! Exchanges a token of OpenID Connect for a temporary key, by AssumeRoleWithWebIdentity or as a container endpoint
//! (docs/operations/users.md). The gateway does not read the token: the OM verifies it.

use std::time::Duration;

use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode, header};
use ozone_admission::Limits;
use ozone_client::authentication::Origin;
use ozone_client::wire::OWN_ROLE;
use ozone_client::wire::om::S3Key;
use ozone_client::wire::sign_in::SignInRequest;
use ozone_client::wire::sign_in::sign_in_request::Proof;
use s3s::{Body, S3Result};
use serde_json::json;

use super::{
    ACTIONS, DEFAULT_SECONDS, Form, document, escaped, expiration, refusal, result, status_of,
    sts_error,
};
use crate::auth::signature::{self, Signed};
use crate::error::slow_down;
use crate::gateway::Gateway;
use crate::http::uri::{decode, is_sts};

/// Anyone can send tokens. They must not fill the OM's queue, in which the lookups of keys wait.
pub(crate) const EXCHANGES: Limits = Limits {
    capacity: 16,
    queue: 1024,
    wait: Duration::from_secs(60),
};
/// The role follows. No bucket has such a name.
const CONTAINER_PATH: &str = "/_sts/";
const ACTION: &str = "AssumeRoleWithWebIdentity";
const TOKEN_FIELD: &str = "WebIdentityToken";
/// Maximum size of the form in bytes.
const MAX_FORM: usize = 48 << 10;

/// An extension of a response: the reason of a refusal, for the audit log.
#[derive(Clone)]
pub(crate) struct Reason(pub(crate) String);

/// Whether the request is one for [`Gateway::web_identity`].
pub(crate) fn is_match(request: &Parts) -> bool {
    match is_sts(&request.method, &request.uri) {
        true => matches!(signature::find(request), Ok(Signed::Anonymous)),
        false => request.method == Method::GET && request.uri.path().starts_with(CONTAINER_PATH),
    }
}

/// Returns the parts of `arn:aws:iam::CLUSTER:role/NAME`. Some clients demand an account, so zeros stand for none.
fn role_of(arn: Option<String>) -> S3Result<(String, String)> {
    let Some(arn) = arn else {
        return Ok((String::new(), OWN_ROLE.to_owned()));
    };
    let parts = arn.split_once(":role/").and_then(|(head, name)| {
        let account = head.strip_prefix("arn:")?.splitn(4, ':').nth(3)?;
        let is_neutral = account.bytes().all(|it| it == b'0');
        let cluster = if is_neutral { "" } else { account };
        Some((cluster.to_owned(), name.to_owned()))
    });
    parts.ok_or_else(|| {
        let message = format!(
            "RoleArn must be arn:aws:iam:::role/NAME, or role/{OWN_ROLE} for the token's own user"
        );
        refusal("ValidationError", message)
    })
}

fn respond<T>(
    (status, text): (StatusCode, String),
    kind: &'static str,
    outcome: &S3Result<T>,
) -> Response<Body> {
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if let Err(error) = outcome {
        let reason = Reason(error.message().unwrap_or_default().to_owned());
        response.extensions_mut().insert(reason);
    }
    response
}

impl Gateway {
    pub(crate) async fn web_identity(&self, request: &Parts, body: Body) -> Response<Body> {
        if request.method == Method::POST {
            let outcome = self.assume_with_token(request, body).await;
            return respond(document(ACTION, &outcome), "text/xml", &outcome);
        }
        let outcome = self.container_key(request).await;
        let reply = match &outcome {
            Ok(text) => (StatusCode::OK, text.clone()),
            Err(error) => {
                let text = json!({ "Code": error.code().as_str(), "Message": error.message() });
                (status_of(error), text.to_string())
            }
        };
        respond(reply, "application/json", &outcome)
    }

    async fn assume_with_token(&self, request: &Parts, mut body: Body) -> S3Result<String> {
        let body = body.store_all_limited(MAX_FORM).await;
        let body = body.map_err(|error| {
            refusal("ValidationError", format!("cannot read the form: {error}"))
        })?;
        let form = Form::parse(&body, &request.uri);
        if form.field("Action").as_deref() != Some(ACTION) {
            return Err(refusal("AccessDenied", ACTIONS));
        }
        form.check(|name| name == TOKEN_FIELD)?;
        let (cluster, role) = role_of(form.field("RoleArn"))?;
        let wanted = SignInRequest {
            proof: form.field(TOKEN_FIELD).map(Proof::Token),
            role,
            cluster,
            seconds: form.seconds()?,
            document: form.field("Policy"),
        };
        let (key, user, subject) = self.exchange(request, wanted).await?;
        let session = format!(
            "{user}/{}",
            form.field("RoleSessionName").unwrap_or_default()
        );
        Ok(format!(
            "{}<SubjectFromWebIdentityToken>{}</SubjectFromWebIdentityToken>",
            result(&key, &session)?,
            escaped(&subject)
        ))
    }

    async fn container_key(&self, request: &Parts) -> S3Result<String> {
        if request.uri.query().is_some_and(|it| !it.is_empty()) {
            return Err(refusal(
                "ValidationError",
                format!("the container endpoint takes no parameters: use {ACTION}"),
            ));
        }
        let sent = request.headers.get(header::AUTHORIZATION);
        let token = sent.and_then(|it| it.to_str().ok());
        let role = request.uri.path().strip_prefix(CONTAINER_PATH);
        let wanted = SignInRequest {
            proof: token
                .map(|it| Proof::Token(it.strip_prefix("Bearer ").unwrap_or(it).to_owned())),
            role: decode(role.unwrap_or_default()),
            seconds: DEFAULT_SECONDS,
            ..Default::default()
        };
        let (key, ..) = self.exchange(request, wanted).await?;
        let reply = json!({
            "AccessKeyId": key.access_id,
            "SecretAccessKey": key.secret(),
            "Token": key.session_token(),
            "Expiration": expiration(&key)?,
        });
        Ok(reply.to_string())
    }

    /// Returns the key, its user or role, and the token's subject.
    async fn exchange(
        &self,
        request: &Parts,
        mut wanted: SignInRequest,
    ) -> S3Result<(S3Key, String, String)> {
        if wanted.proof.is_none() {
            let message = format!(
                "the request has no token: send {TOKEN_FIELD}, or Authorization to the container endpoint"
            );
            return Err(refusal("ValidationError", message));
        }
        match wanted.role.as_str() {
            "" => {
                return Err(refusal(
                    "ValidationError",
                    format!("the role is empty: name one, or {OWN_ROLE}"),
                ));
            }
            OWN_ROLE => wanted.role.clear(),
            _ => {}
        }
        let address = request.extensions.get::<Origin>().and_then(|it| it.address);
        let sender = address.map(|it| it.to_string()).unwrap_or_default();
        let _turn = self
            .exchanges
            .acquire(&sender, 1)
            .await
            .map_err(slow_down)?;
        let objects = self.users.gateway_client().objects();
        let issued = objects
            .accounts()
            .sign_in(wanted)
            .await
            .map_err(sts_error)?;
        let key = S3Key {
            access_id: issued.access_id,
            secret: Some(issued.secret),
            session_token: Some(issued.session_token),
            expires_ms: Some(issued.expires_ms),
            ..Default::default()
        };
        Ok((key, issued.user, issued.subject))
    }
}
