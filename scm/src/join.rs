//! Creates join tokens, and exchanges them for certificates.

use std::net::IpAddr;

use ozone_proto::scm::{CreateJoinTokenRequest, RedeemJoinTokenRequest, SignCertificateResponse};
use ozone_security::digest;
use ozone_security::identity::Role;
use ozone_security::join::{JoinRole, JoinToken, bound_host};
use ozone_security::subtree::Subtree;

use crate::error::ScmError;
use crate::ops::join_tokens::JOIN_PERIOD_MS;
use crate::ops::{AddJoinToken, Command, UseJoinToken};
use crate::rows::{JoinTokenRecord, JoinTokenUse};
use crate::scm::Scm;

/// Maximum size of a host name with its signing request, in bytes.
const MAX_REQUEST: usize = 4096;

fn bad(reason: impl ToString) -> ScmError {
    ScmError::BadRequest(reason.to_string())
}

impl Scm {
    pub(crate) async fn create_join_token(
        &self,
        request: &CreateJoinTokenRequest,
    ) -> Result<(), ScmError> {
        let subtree = request.subtree.parse::<Subtree>().map_err(bad)?;
        if request.roles.is_empty() || request.uses == 0 || request.valid_ms == 0 {
            return Err(bad("a join token needs a role, a use and a period above 0"));
        }
        if subtree != Subtree::default() && request.roles != [JoinRole::Mount.to_string()] {
            return Err(bad(
                "only a token for nothing but a mount can have a subtree",
            ));
        }
        let created_ms = self.clock.wall_ms();
        let token = JoinTokenRecord {
            digest: request.digest.to_vec(),
            subtree: subtree.to_string(),
            created_ms,
            expires_ms: created_ms.saturating_add(request.valid_ms),
            max_uses: request.uses,
            uses: Vec::new(),
        };
        let add = Command::AddJoinToken(AddJoinToken { token });
        self.log.propose(add).await.map(drop)
    }

    /// Counts the host at `source` as a user of the token, and issues one of its certificates.
    pub(crate) async fn redeem_join_token(
        &self,
        redemption: &RedeemJoinTokenRequest,
        source: IpAddr,
    ) -> Result<SignCertificateResponse, ScmError> {
        let token = redemption.token.parse::<JoinToken>().map_err(bad)?;
        let mut request = redemption.request.clone().unwrap_or_default();
        if request.host.len() + request.csr_pem.len() > MAX_REQUEST {
            return Err(bad("the signing request is too large"));
        }
        let mut host = digest(&redemption.host_key);
        host.extend(format!("{source} {}", request.host).into_bytes());
        let usage = UseJoinToken {
            digest: token.digest(),
            by: JoinTokenUse {
                host: digest(&host),
                at_ms: self.clock.wall_ms(),
            },
        };
        // Checked before the proposal too, so that a caller without a token cannot write to the log.
        let subtree = usage
            .check(&self.store.model())
            .map(|it| it.subtree.clone());
        let subtree = subtree.map_err(|refusal| ScmError::Refused(refusal.to_string()))?;
        let (services, servers): (Vec<_>, Vec<_>) = token
            .roles()
            .iter()
            .map(|it| it.role())
            .partition(|it| it.is_service());
        match Role::of_node_type(&request.node_type) {
            Some(role) if services.contains(&role) => request.node_uuid = subtree,
            Some(Role::Join) if !servers.is_empty() => {
                let kinds: Vec<_> = servers.into_iter().map(Role::node_type).collect();
                request.node_uuid = kinds.join(",");
                request.host = bound_host(source);
                request.valid_ms = JOIN_PERIOD_MS;
            }
            _ => return Err(bad("the join token does not name this role")),
        }
        self.log.propose(Command::UseJoinToken(usage)).await?;
        self.sign_certificate(request, None).await
    }
}
