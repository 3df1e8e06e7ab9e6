//! `ScmLoginService`: a short-lived client certificate for a Kerberos ticket. Every SCM serves it with its own sub-CA and
//! stores nothing, so logins need no quorum.

use std::sync::Arc;

use ozone_common::net::Net;
use ozone_config::Config;
use ozone_proto::scm::scm_login_service_server::{ScmLoginService, ScmLoginServiceServer};
use ozone_proto::scm::{LoginRequest, LoginResponse};
use ozone_rpc::server::{Listener, PeerInfo, ServerHandle};
use ozone_security::kerberos::{Accepted, Acceptor};
use ozone_security::login::{self, ADDRESS};
use ozone_security::settings::tls_enabled;
use ozone_security::summary::Summary;
use ozone_telemetry::audit::{AuditLog, Event};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::security::certificates::audit_params;
use crate::authority::Issuer;
use crate::config::members::Members;
use crate::config::options::{blocking, resolve};
use crate::error::StartError;

const KEYTAB: &str = "hdds.scm.kerberos.keytab.file";
/// Maximum size of a request in bytes. Tickets of Active Directory reach 48 KB.
const MAX_REQUEST: usize = 64 << 10;

struct LoginService {
    issuer: Arc<Issuer>,
    audit: Option<AuditLog>,
    acceptor: Acceptor,
}

/// Reads the keytab, if Kerberos is on. Blocking.
pub(crate) fn check(config: &Config) -> Result<(), StartError> {
    if login::is_enabled(config) && tls_enabled(config)? {
        acceptor(config)?;
    }
    Ok(())
}

fn acceptor(config: &Config) -> Result<Acceptor, StartError> {
    Acceptor::from_config(config, login::PRINCIPAL, KEYTAB)
        .map_err(|error| StartError::Keytab(error.to_string()))
}

/// Reads the keytab and binds the listener, if Kerberos is on.
pub(crate) async fn bind(
    net: &dyn Net,
    config: &Config,
    members: &Members,
) -> Result<Option<(Listener, Acceptor)>, StartError> {
    if !(login::is_enabled(config) && tls_enabled(config)?) {
        return Ok(None);
    }
    let (address, config) = (members.listener(config, ADDRESS)?, config.clone());
    let prepare = move || {
        let acceptor = acceptor(&config)?;
        resolve(ADDRESS, &address).map(|address| (address, acceptor))
    };
    let (address, acceptor) = blocking(prepare).await?;
    let bound = Listener::bind_for_sealed_messages(net, address).await;
    let failed = |error: ozone_rpc::server::ListenError| StartError::Bind {
        what: "the listener for Kerberos logins",
        reason: error.hint(ADDRESS),
    };
    Ok(Some((bound.map_err(failed)?, acceptor)))
}

pub(crate) fn serve(
    (listener, acceptor): (Listener, Acceptor),
    issuer: Arc<Issuer>,
    audit: Option<AuditLog>,
) -> ServerHandle {
    let service = ScmLoginServiceServer::new(LoginService {
        issuer,
        audit,
        acceptor,
    });
    listener.serve(Routes::new(service.max_decoding_message_size(MAX_REQUEST)))
}

/// Returns the certificate and the reply, or the reason for a refusal. Blocks.
fn exchange(issuer: &Issuer, ticket: Accepted) -> anyhow::Result<(Summary, LoginResponse)> {
    let issued = issuer.login_credentials(&ticket.user, ticket.lifetime)?;
    Ok((issued.summary()?, ticket.reply(&issued.to_bundle())?))
}

#[ozone_macros::boxed_async]
impl ScmLoginService for LoginService {
    async fn login(
        &self,
        request: Request<LoginRequest>,
    ) -> Result<Response<LoginResponse>, Status> {
        let ip = request
            .extensions()
            .get::<PeerInfo>()
            .map(|peer| peer.address.ip());
        let (issuer, token) = (self.issuer.clone(), request.get_ref().token.to_vec());
        let outcome = match self.acceptor.accept(token).await {
            Ok(ticket) => ozone_kv::blocking(move || exchange(&issuer, ticket))
                .await
                .map_err(|error| Status::unavailable(error.to_string()))?,
            Err(error) => Err(error.into()),
        };
        if let Some(log) = &self.audit {
            let event = Event {
                user: outcome
                    .as_ref()
                    .map(|(issued, _)| issued.subject.id.clone())
                    .unwrap_or_default(),
                ip,
                op: "LOGIN".to_owned(),
                params: outcome.as_ref().map_or_else(
                    |_| serde_json::json!({}),
                    |(issued, _)| audit_params(issued),
                ),
                failure: None,
            };
            log.begin(event)
                .finish(outcome.as_ref().err().map(ToString::to_string));
        }
        outcome
            .map(|(_, response)| Response::new(response))
            .map_err(|error| Status::permission_denied(error.to_string()))
    }
}
