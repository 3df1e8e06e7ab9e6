//! The SASL exchange of a connection. The client takes the first offered method for which it has credentials.

use std::io;
use std::net::IpAddr;

use ozone_config::Config;
use ozone_hadoop::ipc::RpcSaslProto;
use ozone_hadoop::ipc::rpc_sasl_proto::{SaslAuth, SaslState};
use ozone_hadoop::{Handshake, Protection, RpcError};
use ozone_security::kerberos::Acceptor;
use ozone_security::login;
use ozone_security::sasl::digest_md5::{Challenge, REALM, Response};
use ozone_security::sasl::{Qop, SecurityLayer, gssapi};
use ozone_security::settings::local_hostname;

use super::{Authenticator, Login, denied, failed};
use crate::error::Result;
use crate::ops::credentials::delegation_tokens;
use crate::server::{group, start};

const PRINCIPAL: &str = "ozone.om.kerberos.principal";
pub(super) const KEYTAB: &str = "ozone.om.kerberos.keytab.file";
const TOKEN: &str = "TOKEN";
const KERBEROS: &str = "KERBEROS";
const SIMPLE: &str = "SIMPLE";

/// The OM's keys, and the offer that names its principal.
pub(super) struct Kerberos {
    pub(super) acceptor: Acceptor,
    offer: SaslAuth,
}

impl Kerberos {
    /// Returns `None` without a keytab, which only Hadoop clients need. Blocking.
    pub(super) fn from_config(config: &Config) -> Result<Option<Self>> {
        if !login::is_enabled(config) || config.get(KEYTAB).is_none_or(str::is_empty) {
            return Ok(None);
        }
        let principal = config.get_str(PRINCIPAL).map_err(start)?;
        let Some((service, host)) = principal
            .split('@')
            .next()
            .and_then(|name| name.split_once('/'))
        else {
            return Err(start(config.bad(
                PRINCIPAL,
                principal,
                "a principal with a host, such as om/_HOST",
            )));
        };
        let mut own = group::split_nodes(config)?.0.address.host;
        if own
            .parse::<IpAddr>()
            .is_ok_and(|address| address.is_unspecified())
        {
            own = local_hostname();
        }
        Ok(Some(Self {
            acceptor: Acceptor::from_config(config, PRINCIPAL, KEYTAB).map_err(start)?,
            offer: offer(
                KERBEROS,
                "GSSAPI",
                service,
                &host.replace("_HOST", &own.to_lowercase()),
            ),
        }))
    }
}

fn offer(method: &str, mechanism: &str, service: &str, host: &str) -> SaslAuth {
    SaslAuth {
        method: method.to_owned(),
        mechanism: mechanism.to_owned(),
        protocol: Some(service.to_owned()),
        server_id: Some(host.to_owned()),
        challenge: None,
    }
}

/// Runs the exchange, and starts the negotiated protection. The caller decides whether [`Login::None`] suffices.
pub(super) async fn negotiate(
    server: &Authenticator,
    handshake: &mut Handshake,
    address: IpAddr,
) -> Result<Login, RpcError> {
    let methods = &server.methods;
    receive(handshake, SaslState::Negotiate).await?;
    if !methods.is_secure {
        // An immediate success selects simple authentication.
        return succeed(handshake, None, None).await.map(|()| Login::None);
    }
    let challenge = Challenge::new(&*server.replica.rng, &methods.protection);
    let mut offers = step(SaslState::Negotiate, None);
    offers.auths.push(SaslAuth {
        challenge: Some(challenge.encode().into()),
        ..offer(TOKEN, "DIGEST-MD5", "", REALM)
    });
    offers.auths.extend(
        methods
            .kerberos
            .as_ref()
            .map(|kerberos| kerberos.offer.clone()),
    );
    offers.auths.extend(
        methods
            .allows_simple(address)
            .then(|| offer(SIMPLE, "", "", "")),
    );
    handshake.send_sasl(&offers).await?;
    let first = receive(handshake, SaslState::Initiate).await?;
    let method = first
        .auths
        .first()
        .map_or("", |chosen| chosen.method.as_str());
    match (method, &methods.kerberos) {
        (TOKEN, _) => by_token(server, handshake, challenge, first.token()).await,
        (KERBEROS, Some(kerberos)) => {
            by_ticket(
                &kerberos.acceptor,
                handshake,
                &methods.protection,
                first.token(),
            )
            .await
        }
        // The client expects no reply.
        (SIMPLE, _) => Ok(Login::None),
        _ => Err(denied(
            "the client has chosen a method of authentication that the OM has not offered",
        )),
    }
}

/// A follower sends the client to the leader, because its own rows may lack the token or its cancellation.
async fn by_token(
    server: &Authenticator,
    handshake: &mut Handshake,
    challenge: Challenge,
    response: &[u8],
) -> Result<Login, RpcError> {
    let response = Response::parse(response).map_err(denied)?;
    let identifier = response.identifier().map_err(denied)?;
    let runner = server.serving.runner_soon(&server.replica).await;
    let runner = runner.ok_or_else(|| failed(server.replica.not_leader()))?;
    let token = delegation_tokens::identify(&runner.leader, &identifier)
        .await
        .map_err(failed)?;
    drop(runner);
    let verified = challenge
        .verify(&response, &token.password)
        .map_err(denied)?;
    succeed(handshake, Some(verified.proof), verified.layer).await?;
    Ok(Login::Token {
        owner: token.owner,
        id: token.id,
    })
}

async fn by_ticket(
    acceptor: &Acceptor,
    handshake: &mut Handshake,
    offered: &[Qop],
    first: &[u8],
) -> Result<Login, RpcError> {
    let mut ticket = acceptor.accept(first.to_vec()).await.map_err(denied)?;
    let (user, server_proof) = (ticket.user.clone(), ticket.token.clone());
    if !server_proof.is_empty() {
        ask(handshake, server_proof).await?;
    }
    let levels = gssapi::offer(&mut ticket, offered).map_err(denied)?;
    let choice = ask(handshake, levels).await?;
    let layer = gssapi::finish(ticket, offered, choice.token()).map_err(denied)?;
    succeed(handshake, None, layer).await?;
    Ok(Login::Ticket { user })
}

fn step(state: SaslState, token: Option<Vec<u8>>) -> RpcSaslProto {
    RpcSaslProto {
        state: state.into(),
        token: token.map(Into::into),
        ..Default::default()
    }
}

async fn receive(handshake: &mut Handshake, expected: SaslState) -> Result<RpcSaslProto, RpcError> {
    let message = handshake.receive_sasl().await?;
    if message.state() != expected {
        return Err(denied(format!(
            "SASL state {}: expected {}",
            message.state,
            expected.as_str_name()
        )));
    }
    Ok(message)
}

async fn ask(handshake: &mut Handshake, challenge: Vec<u8>) -> Result<RpcSaslProto, RpcError> {
    handshake
        .send_sasl(&step(SaslState::Challenge, Some(challenge)))
        .await?;
    receive(handshake, SaslState::Response).await
}

async fn succeed(
    handshake: &mut Handshake,
    proof: Option<Vec<u8>>,
    layer: Option<Box<dyn SecurityLayer>>,
) -> Result<(), RpcError> {
    handshake
        .send_sasl(&step(SaslState::Success, proof))
        .await?;
    if let Some(layer) = layer {
        handshake.protect(Box::new(Negotiated(layer)));
    }
    Ok(())
}

struct Negotiated(Box<dyn SecurityLayer>);

impl Protection for Negotiated {
    fn wrap(&mut self, plaintext: &[u8]) -> io::Result<Vec<u8>> {
        self.0.seal(plaintext).map_err(io::Error::other)
    }

    fn unwrap(&mut self, packet: &[u8]) -> io::Result<Vec<u8>> {
        self.0.open(packet).map_err(io::Error::other)
    }

    fn max_plaintext(&self) -> usize {
        self.0.max_plaintext()
    }
}
