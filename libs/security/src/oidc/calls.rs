//! The calls to an issuer: the discovery of its keys, and the exchange of a browser's code.

use std::io::{self, Read};
use std::net::IpAddr;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use http::request::Builder;
use http::{Request, StatusCode, Uri};
use ozone_proto::sign_in::{AuthorizationCode, Issuer, Published};
use ozone_telemetry::audit::shortened;
use serde_json::Value;

use super::token;
use crate::web_client::{self, WebClient};

/// Deadline of one call.
const DEADLINE: Duration = Duration::from_secs(5);
const MAX_URL_BYTES: usize = 1024;

/// Refuses a URL at which a third party could read or change the traffic.
pub fn check_url(url: &str) -> io::Result<()> {
    let uri = url.parse::<Uri>().unwrap_or_default();
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback());
    match uri.scheme_str().filter(|_| url.len() <= MAX_URL_BYTES) {
        Some("https") => Ok(()),
        Some("http") if is_local => Ok(()),
        _ => Err(io::Error::other(format!(
            "{:?} is not safe: expected a URL with https://, or with http:// on loopback",
            shortened(url)
        ))),
    }
}

/// Reads a file only if it has a token, so that the setting cannot send the OM's private key to an issuer. Blocking.
fn read_token(path: &str) -> io::Result<String> {
    let mut text = String::new();
    let read = std::fs::metadata(path).and_then(|found| match found.is_file() {
        true => std::fs::File::open(path)?
            .take(token::MAX_BYTES as u64)
            .read_to_string(&mut text),
        false => Ok(0),
    });
    read.map_err(|error| io::Error::other(format!("{path}: {error}")))?;
    match token::claimed_issuer(text.trim()) {
        Ok(_) => Ok(text.trim().to_owned()),
        Err(_) => Err(io::Error::other(format!("{path} has no JSON Web Token"))),
    }
}

async fn call(client: &WebClient, request: Builder, url: &str, body: Bytes) -> io::Result<Value> {
    check_url(url)?;
    let failure = |reason: &dyn std::fmt::Display| io::Error::other(format!("{url}: {reason}"));
    let request = request.uri(url).header(USER_AGENT, "ozone");
    let request = request.header(ACCEPT, "application/json, */*").body(body);
    let sent = web_client::fetch(client, request.map_err(|it| failure(&it))?, DEADLINE);
    let (status, body) = sent.await.map_err(|it| failure(&it))?;
    let reply = serde_json::from_slice::<Value>(&body);
    if status == StatusCode::OK {
        return reply.map_err(|it| failure(&it));
    }
    let reply = reply.unwrap_or_default();
    let code = shortened(reply["error"].as_str().unwrap_or_default());
    Err(failure(&format!("{status} {code}").trim_end()))
}

/// Fetches the issuer's endpoints and keys.
pub async fn discover(issuer: &Issuer) -> io::Result<Published> {
    let (client, path) = (
        web_client::for_authority(&issuer.authority).await?,
        issuer.token_file.clone(),
    );
    let bearer = match path.is_empty() {
        true => None,
        false => Some(tokio::task::spawn_blocking(move || read_token(&path)).await??),
    };
    let get = || match &bearer {
        Some(token) => Request::builder().header(AUTHORIZATION, format!("Bearer {token}")),
        None => Request::builder(),
    };
    let base = issuer.url.trim_end_matches('/');
    let url = format!("{base}/.well-known/openid-configuration");
    let document = call(&client, get(), &url, Bytes::new()).await?;
    let text = |name: &str| document[name].as_str().unwrap_or_default().to_owned();
    if text("issuer") != issuer.url {
        return Err(io::Error::other(format!(
            "{url} names the issuer {:?}: give exactly that URL",
            shortened(&text("issuer"))
        )));
    }
    let is_plain = |url: &str| url.to_ascii_lowercase().starts_with("http:");
    if !is_plain(&issuer.url) && (is_plain(&text("jwks_uri")) || is_plain(&text("token_endpoint")))
    {
        return Err(io::Error::other(format!(
            "{url} names an endpoint without HTTPS"
        )));
    }
    let set = call(&client, get(), &text("jwks_uri"), Bytes::new()).await?;
    let keys = token::public_keys(&set).map_err(io::Error::other)?;
    let endpoint = |name: &str| match issuer.client_id.is_empty() {
        true => Ok(String::new()),
        false => check_url(&text(name))
            .map(|()| text(name))
            .map_err(|error| io::Error::other(format!("the console needs its {name}: {error}"))),
    };
    Ok(Published {
        keys,
        authorization_endpoint: endpoint("authorization_endpoint")?,
        token_endpoint: endpoint("token_endpoint")?,
    })
}

/// Exchanges a code for its ID token, which the caller must verify. `issuer` has its client secret in the clear.
pub async fn redeem(
    issuer: &Issuer,
    token_endpoint: &str,
    code: &AuthorizationCode,
) -> io::Result<String> {
    let form =
        |pairs: &[(&str, &str)]| serde_urlencoded::to_string(pairs).map_err(io::Error::other);
    let mut fields = vec![
        ("grant_type", "authorization_code"),
        ("code", &code.code),
        ("code_verifier", &code.verifier),
        ("redirect_uri", &code.redirect_uri),
    ];
    let mut request = Request::post("/").header(CONTENT_TYPE, "application/x-www-form-urlencoded");
    if issuer.client_secret.is_empty() {
        fields.push(("client_id", &issuer.client_id));
    } else {
        // RFC 6749 encodes both parts like the fields of a form.
        let pair = form(&[(&issuer.client_id, &issuer.client_secret)])?.replacen('=', ":", 1);
        request = request.header(AUTHORIZATION, format!("Basic {}", STANDARD.encode(pair)));
    }
    let (client, body) = (
        web_client::for_authority(&issuer.authority).await?,
        form(&fields)?,
    );
    let reply = call(&client, request, token_endpoint, body.into()).await?;
    let token = reply["id_token"].as_str().map(str::to_owned);
    token.ok_or_else(|| io::Error::other(format!("{token_endpoint} has sent no ID token")))
}
