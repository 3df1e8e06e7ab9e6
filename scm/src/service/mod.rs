//! SCM's gRPC services. Each one authorizes and decodes a request, calls into SCM, and encodes the result.

pub(crate) mod admin;
pub(crate) mod block;
mod certificates;
mod data_keys;
pub(crate) mod datanode;
pub(crate) mod discovery;
mod join;
pub(crate) mod login;
mod members;
pub(crate) mod security;

use ozone_rpc::failover::not_leader;
use tonic::Status;

use crate::error::ScmError;
use crate::scm::Scm;

/// Converts an error to a gRPC status. A not-leader error includes the leader's address.
fn status(scm: &Scm, error: &ScmError) -> Status {
    match error {
        ScmError::NotLeader => not_leader(scm.leader_hint().as_deref()),
        other => other.grpc(),
    }
}
