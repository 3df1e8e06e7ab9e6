//! Finds the user of a connection.

use std::sync::Arc;

use ozone_hadoop::ipc::RpcSaslProto;
use ozone_hadoop::ipc::rpc_sasl_proto::SaslState;
use ozone_hadoop::{Handshake, RpcError};
use ozone_rpc::server::ListenerIdentity;
use ozone_security::tls::Transport;

use crate::error::Result;
use crate::replica::Replica;
use crate::request::peer::Peer;
use crate::request::serving::Serving;
use crate::server::OmOptions;
use crate::state::limits;

pub(super) struct Authenticator {
    is_secure: bool,
}

impl Authenticator {
    pub(super) fn new(
        _options: &OmOptions,
        transport: &Transport,
        _replica: &Arc<Replica>,
        _serving: &Serving,
    ) -> Result<Self> {
        Ok(Self {
            is_secure: !matches!(transport.listener, ListenerIdentity::Plaintext),
        })
    }

    pub(super) async fn authenticate(&self, handshake: &mut Handshake) -> Result<Peer, RpcError> {
        let address = handshake.address().ip().to_canonical();
        if self.is_secure || !address.is_loopback() {
            return Err(RpcError::unauthorized(
                "SIMPLE authentication is not enabled",
            ));
        }
        if handshake.wants_sasl() {
            // An immediate success selects simple authentication.
            handshake.receive_sasl().await?;
            let success = RpcSaslProto {
                state: SaslState::Success.into(),
                ..Default::default()
            };
            handshake.send_sasl(&success).await?;
        }
        let claims = handshake.context().await?.user_info.unwrap_or_default();
        let user = claims.effective_user.unwrap_or_default();
        limits::check_label(&user).map_err(|error| RpcError::unauthorized(error.message()))?;
        Ok(Peer::Hadoop { user, address })
    }

    /// Returns the certificates with which clients verify datanodes, as PEM.
    pub(super) fn ca_certificates(&self) -> Vec<String> {
        Vec::new()
    }
}
