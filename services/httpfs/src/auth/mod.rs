//! Authentication: by a delegation token, by Kerberos (RFC 4559), or by a name without proof.

mod browsers;
mod cookie;

use std::net::IpAddr;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use ozone_client::authentication::{Acceptor, Networks, ProxyUsers};
use ozone_client::proto::DelegationToken;
use ozone_client::proto::RequestFacts;
use ozone_client::{Claims, Client};
use ozone_common::caller::{Caller, LookupError};
use ozone_config::Config;
use ozone_config::public::TLS_KEY;
use ozone_config::public::has_web_tls;
use ozone_gateway::StartError;

use self::cookie::Cookies;
use crate::error::{Exception, RemoteError, Result};
use crate::query::{Query, invalid};

const KEYTAB_KEY: &str = "ozone.httpfs.kerberos.keytab.file";
/// The name of a caller that states none, while security is off.
const GUEST: &str = "webuser";
/// Maximum bytes of a user name.
const MAX_NAME: usize = 256;
/// A cookie also ends with its ticket.
const MAX_COOKIE_AGE: Duration = Duration::from_secs(10 * 3600);

/// How a caller has shown its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Proof {
    None,
    Kerberos,
    Token,
}

/// The authenticated sender of a request.
pub(crate) struct Login {
    pub(crate) user: String,
    pub(crate) proof: Proof,
    /// For the response, also for an error.
    pub(crate) headers: HeaderMap,
}

pub(crate) struct Authenticator {
    /// Has the gateway's own identity, and never leaves this type.
    client: Client,
    /// While security is off, the listener is on loopback.
    is_secure: bool,
    has_tls: bool,
    simple_networks: Networks,
    own_names: Vec<String>,
    kerberos: Option<Acceptor>,
    cookies: Cookies,
    proxy_users: ProxyUsers,
}

impl Authenticator {
    /// `host` is the one in the gateway's address. Blocks on the keytab and on DNS.
    pub(crate) fn new(config: &Config, client: Client, host: String) -> Result<Self, StartError> {
        let is_secure = config.get_bool("ozone.security.enabled")?;
        let has_keytab = config.get(KEYTAB_KEY).is_some_and(|file| !file.is_empty());
        check_enforced(config, is_secure, has_keytab)?;
        let kerberos = has_keytab
            .then(|| Acceptor::from_config(config, "ozone.httpfs.kerberos.principal", KEYTAB_KEY));
        let mut own_names = config.get_list(browsers::HOSTS_KEY)?;
        own_names.extend([host, "localhost".to_owned()]);
        Ok(Self {
            is_secure,
            has_tls: has_web_tls(config)?,
            simple_networks: Networks::simple(config)?,
            own_names,
            kerberos: kerberos.transpose().map_err(StartError::new)?,
            cookies: Cookies::new(&*client.config().rng),
            proxy_users: ProxyUsers::from_config(config, "httpfs.proxyuser.")?,
            client,
        })
    }

    /// Finds the sender of a request. Wrong credentials never fall back to a name without proof.
    pub(crate) async fn login(
        &self,
        headers: &HeaderMap,
        query: &Query,
        ip: IpAddr,
    ) -> Result<Login> {
        browsers::check_initiator(headers)?;
        let login = |user: String, proof: Proof| Login {
            user,
            proof,
            headers: HeaderMap::new(),
        };
        if let Some(token) = query.get("delegation") {
            return Ok(login(self.token(token).await?.owner, Proof::Token));
        }
        if let (Some(acceptor), Some(ticket)) = (&self.kerberos, ticket_in(headers)) {
            return self.negotiate(acceptor, ticket).await;
        }
        if let Some(user) = self
            .cookies
            .user(headers, self.client.config().clock.wall_ms())
        {
            return Ok(login(user, Proof::Kerberos));
        }
        let claimed = if self.is_secure {
            query
                .get("user.name")
                .filter(|_| self.simple_networks.contains(ip))
        } else {
            query.get("user.name").or(Some(GUEST))
        };
        let Some(user) = claimed else {
            return Err(Exception::Unauthenticated.with(format!(
                "Authentication required: send a delegation token, a Kerberos ticket (see {KEYTAB_KEY}), or user.name from \
                 one of ozone.security.simple.networks"
            )));
        };
        browsers::check_host(headers, &self.own_names)?;
        Ok(login(user.to_owned(), Proof::None))
    }

    async fn negotiate(&self, acceptor: &Acceptor, ticket: Vec<u8>) -> Result<Login> {
        let accepted = acceptor.accept(ticket).await;
        let accepted = accepted.map_err(|error| {
            Exception::AccessControl.with(format!("Kerberos has failed: {error}"))
        })?;
        let expires_ms = self.client.config().clock.wall_ms()
            + accepted.lifetime.min(MAX_COOKIE_AGE).as_secs() * 1000;
        let mut headers = HeaderMap::new();
        let mut set = |name: HeaderName, text: String| {
            if let Ok(value) = HeaderValue::try_from(text) {
                headers.insert(name, value);
            }
        };
        set(
            header::SET_COOKIE,
            self.cookies.issue(&accepted.user, expires_ms)
                + if self.has_tls { "; Secure" } else { "" },
        );
        if !accepted.token.is_empty() {
            set(
                header::WWW_AUTHENTICATE,
                format!("Negotiate {}", STANDARD.encode(&accepted.token)),
            );
        }
        Ok(Login {
            user: accepted.user,
            proof: Proof::Kerberos,
            headers,
        })
    }

    /// Asks the OM's leader, so that a cancellation holds at once.
    pub(crate) async fn token(&self, text: &str) -> Result<DelegationToken> {
        let verified = self
            .client
            .verify_hadoop_token(text)
            .await
            .map_err(RemoteError::from);
        verified.map_err(|error| match error.exception {
            Exception::Unavailable | Exception::Internal => error,
            _ => Exception::InvalidToken.with(error.message),
        })
    }

    /// Maps the principal of a token's renewer to a user.
    pub(crate) async fn user_of(&self, principal: &str) -> Result<String> {
        match &self.kerberos {
            Some(acceptor) => acceptor
                .user_of(principal)
                .await
                .map_err(|error| Exception::IllegalArgument.with(error)),
            None => Ok(principal.to_owned()),
        }
    }

    /// Returns a client with the rights of the sender, or of the user in `doas`.
    pub(crate) async fn client_for(
        &self,
        login: &Login,
        query: &Query,
        ip: IpAddr,
    ) -> Result<Client> {
        let user = query.get("doas").unwrap_or(&login.user).to_owned();
        if user.len() > MAX_NAME
            || user.contains('/')
            || user.contains(char::is_control)
            || [".", ".."].contains(&&*user)
        {
            return Err(invalid(
                "user.name",
                "a name without slashes and control characters",
            ));
        }
        let is_proxy = self.is_secure && user != login.user;
        if is_proxy && login.proof == Proof::Token {
            return Err(Exception::AccessControl
                .with("A delegation token acts only for its owner: omit doas"));
        }
        let look_up = move || -> std::result::Result<_, LookupError> {
            let account = if is_proxy {
                Caller::of_account(&user)?
            } else {
                None
            };
            let groups = account.map(|it| it.groups).unwrap_or_default();
            Ok((Caller::try_named(&user)?, groups))
        };
        let found = tokio::task::spawn_blocking(look_up).await?;
        let (mut caller, groups) = found.map_err(|error| Exception::Internal.with(error))?;
        if is_proxy {
            let allowed = self
                .proxy_users
                .check(&login.user, ip, &caller.user, &groups);
            allowed.map_err(|error| Exception::AccessControl.with(error))?;
            // Later requests name only the other user, so this one lets the OM refuse a disabled proxy.
            let proxy = self.client.as_caller(Caller {
                user: login.user.clone(),
                ..Caller::anonymous()
            });
            Box::pin(proxy.objects().service_list()).await?;
        }
        caller.remote = Some(ip.to_canonical());
        let claims = Claims {
            unprivileged: self.is_secure,
            facts: Some(RequestFacts::of_transport(self.has_tls).to_bytes()),
            ..Claims::default()
        };
        Ok(self.client.with_claims(&caller, claims))
    }
}

/// Refuses the settings that ask for a protection which the gateway would not give (docs/design/security.md).
fn check_enforced(config: &Config, is_secure: bool, has_keytab: bool) -> Result<(), StartError> {
    let differs = |key: &str, harmless: &str| {
        config
            .get(key)
            .is_some_and(|value| !value.trim().eq_ignore_ascii_case(harmless))
    };
    let remedy = if has_keytab && !is_secure {
        format!("{KEYTAB_KEY} protects nothing without ozone.security.enabled=true")
    } else if !has_keytab && differs("httpfs.authentication.type", "simple") {
        format!("httpfs.authentication.type has no effect: set {KEYTAB_KEY}")
    } else if differs("httpfs.ssl.enabled", "false") && !has_web_tls(config)? {
        format!("httpfs.ssl.enabled has no effect: set {TLS_KEY}")
    } else {
        return Ok(());
    };
    Err(StartError::new(remedy))
}

/// A malformed ticket is empty, and fails like a wrong one.
fn ticket_in(headers: &HeaderMap) -> Option<Vec<u8>> {
    let (scheme, ticket) = headers
        .get(header::AUTHORIZATION)?
        .to_str()
        .ok()?
        .split_once(' ')?;
    scheme
        .eq_ignore_ascii_case("Negotiate")
        .then(|| STANDARD.decode(ticket.trim()).unwrap_or_default())
}
