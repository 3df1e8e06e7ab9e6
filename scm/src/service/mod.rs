//! SCM's gRPC services. Each one authorizes and decodes a request, calls into SCM, and encodes the result.

pub(crate) mod admin;
pub(crate) mod block;
pub(crate) mod datanode;
pub(crate) mod discovery;
pub(crate) mod login;
pub(crate) mod security;

use ozone_rpc::failover::not_leader;
use ozone_security::guard::Guard;
use ozone_security::identity::{Role, Subject};
use tonic::{Request, Status};

use crate::config::storage_dirs::Identity;
use crate::error::ScmError;
use crate::log::Log;

/// Converts an error to a gRPC status. A not-leader error includes the leader's address.
fn status(log: &Log, error: &ScmError) -> Status {
    match error {
        ScmError::NotLeader => not_leader(log.leader_hint().as_deref()),
        other => other.grpc(),
    }
}

/// Authorizes a caller of this cluster with one of `roles`, and returns its subject. Returns `None` on a plaintext
/// listener, which only local processes can reach.
fn require<T>(
    request: &Request<T>,
    identity: &Identity,
    roles: &'static [Role],
) -> Result<Option<Subject>, Status> {
    Guard::new(&identity.cluster_id, roles).admit(request)
}
