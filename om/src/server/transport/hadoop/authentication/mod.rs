//! Finds the user of a connection (docs/design/security.md).

mod sasl;

use std::net::IpAddr;
use std::sync::Arc;

use ozone_config::Config;
use ozone_hadoop::ipc::UserInformationProto;
use ozone_hadoop::{Handshake, RpcError};
use ozone_proto::om::Status;
use ozone_security::networks::{Networks, SIMPLE_NETWORKS};
use ozone_security::proxy_users::ProxyUsers;
use ozone_security::sasl::Qop;
use ozone_security::settings::tls_enabled;
use ozone_security::tls::Transport;
use ozone_telemetry::metric;

use self::sasl::{KEYTAB, Kerberos};
use super::errors::exception_of;
use crate::error::{OmError, Result};
use crate::ops::credentials::delegation_tokens;
use crate::replica::Replica;
use crate::request::peer::{Peer, Proof};
use crate::request::serving::Serving;
use crate::server::{OmOptions, blocking, group, start};
use crate::state::limits;

/// The configuration of authentication. It is read before the OM joins its group, so that a mistake ends the start.
pub(crate) struct Methods {
    is_secure: bool,
    kerberos: Option<Kerberos>,
    protection: Vec<Qop>,
    simple_networks: Networks,
    proxy_users: ProxyUsers,
    om_service: String,
}

impl Methods {
    pub(crate) async fn read(options: &OmOptions) -> Result<Self> {
        let config = options.config.clone();
        blocking(move || Self::from_config(&config)).await
    }

    /// Blocking.
    pub(crate) fn from_config(config: &Config) -> Result<Self> {
        let is_secure = tls_enabled(config).map_err(start)?;
        Ok(Self {
            is_secure,
            kerberos: if is_secure {
                Kerberos::from_config(config)?
            } else {
                None
            },
            protection: Qop::offered(config).map_err(start)?,
            simple_networks: Networks::simple(config).map_err(start)?,
            proxy_users: ProxyUsers::from_config(config, "hadoop.proxyuser.").map_err(start)?,
            om_service: group::service_id(config)?,
        })
    }

    fn allows_simple(&self, address: IpAddr) -> bool {
        if self.is_secure {
            self.simple_networks.contains(address)
        } else {
            address.is_loopback()
        }
    }
}

/// The identity that a client has proved before its connection context.
enum Login {
    None,
    Ticket { user: String },
    Token { owner: String, id: u64 },
}

pub(super) struct Authenticator {
    methods: Methods,
    transport: Transport,
    replica: Arc<Replica>,
    serving: Serving,
}

fn denied(reason: impl ToString) -> RpcError {
    metrics::counter!(metric::RPC_REJECTED_CALLERS).increment(1);
    RpcError::unauthorized(reason.to_string())
}

fn failed(error: OmError) -> RpcError {
    exception_of(&error).unwrap_or_else(|| denied(error.message()))
}

impl Authenticator {
    pub(super) fn new(
        methods: Methods,
        transport: &Transport,
        replica: &Arc<Replica>,
        serving: &Serving,
    ) -> Self {
        Self {
            methods,
            transport: transport.clone(),
            replica: replica.clone(),
            serving: serving.clone(),
        }
    }

    pub(super) async fn authenticate(&self, handshake: &mut Handshake) -> Result<Peer, RpcError> {
        let address = handshake.address().ip().to_canonical();
        // Tokens are issued only for tickets. Without a keytab, the OM therefore parses no frame of an unlisted host.
        let has_method = self.methods.kerberos.is_some() || self.methods.allows_simple(address);
        let login = if handshake.wants_sasl() && has_method {
            sasl::negotiate(self, handshake, address).await?
        } else {
            Login::None
        };
        if matches!(login, Login::None) && !self.methods.allows_simple(address) {
            return Err(denied(format!(
                "SIMPLE authentication is not enabled for {address}: use Kerberos, for which the OM needs \
                 {KEYTAB}, or list the network in {SIMPLE_NETWORKS} on the servers"
            )));
        }
        let claims = handshake.context().await?.user_info.unwrap_or_default();
        self.peer(login, claims, address).await
    }

    async fn peer(
        &self,
        login: Login,
        claims: UserInformationProto,
        address: IpAddr,
    ) -> Result<Peer, RpcError> {
        for name in [claims.effective_user(), claims.real_user()] {
            limits::check_label(name).map_err(failed)?;
        }
        let (user, real_user, proof) = match (login, claims.effective_user) {
            (Login::None, claimed) => (claimed.unwrap_or_default(), claims.real_user, Proof::None),
            (Login::Ticket { user }, None) => (user, None, Proof::Ticket),
            (Login::Ticket { user }, Some(claimed)) => {
                (self.user_of(&claimed).await, Some(user), Proof::Ticket)
            }
            (Login::Token { owner, .. }, Some(claimed)) if claimed != owner => {
                return Err(denied(format!(
                    "the delegation token of {owner} cannot act for {claimed}"
                )));
            }
            (Login::Token { owner, id }, _) => (owner, None, Proof::Token(id)),
        };
        let real_user = real_user.filter(|real| *real != user);
        if let Some(real) = real_user.as_ref().filter(|_| self.methods.is_secure) {
            let groups = &self.replica.person(&user).await.map_err(failed)?.groups;
            self.methods
                .proxy_users
                .check(real, address, &user, groups)
                .map_err(denied)?;
        }
        Ok(Peer::Hadoop {
            user,
            address,
            proof,
            real_user,
        })
    }

    /// Whether the connection's token has expired or was cancelled.
    pub(super) async fn has_expired(&self, peer: &Peer) -> bool {
        let Some((_, id)) = peer.token() else {
            return false;
        };
        let Some(runner) = self.serving.runner() else {
            return false;
        };
        let found = delegation_tokens::look_up(&runner.leader, id).await;
        found.is_err_and(|error| error.status() == Status::PermissionDenied)
    }

    /// Maps a principal to its user. A name that no rule maps stays whole.
    pub(super) async fn user_of(&self, name: &str) -> String {
        let mapped = match &self.methods.kerberos {
            Some(kerberos) => kerberos.acceptor.user_of(name).await.ok(),
            None => None,
        };
        mapped.unwrap_or_else(|| name.to_owned())
    }

    /// Returns the id of the OMs' service, which a token names for its renewer.
    pub(super) fn om_service(&self) -> &str {
        &self.methods.om_service
    }

    /// Returns the certificates with which clients verify datanodes, as PEM.
    pub(super) fn ca_certificates(&self) -> Vec<String> {
        self.transport.roots_pem()
    }
}
