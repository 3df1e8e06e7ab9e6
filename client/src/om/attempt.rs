//! The failure of one attempt at one OM, and its meaning for retries.

use std::error::Error as _;
use std::{fmt, io};

use ozone_proto::om::om_request::Body;
use ozone_proto::om::{OmRequest, OmResponse, Status};
use ozone_rpc::failover::{Classify, Verdict};
use ozone_rpc::trust::describe;

/// The failure of one attempt at one server.
#[derive(Debug)]
pub(super) enum AttemptError {
    Transport(tonic::Status),
    /// The server asks the client to retry later or at another server.
    Deferred(Box<OmResponse>),
}

impl AttemptError {
    /// Whether the call certainly had no effect: the connection failed, or the server is not accepting such requests.
    pub(super) fn had_no_effect(&self) -> bool {
        match self {
            Self::Transport(status) => is_connect_error(status),
            Self::Deferred(response) => matches!(
                response.status(),
                Status::Busy | Status::NotLeader | Status::OmNotInitialized | Status::ScmInSafeMode
            ),
        }
    }
}

/// Whether the caller gets `BUSY` instead of waiting. Only S3 can ask its client to slow down. It does so at once for a
/// lookup or a listing. Other calls may be a part of a transfer, and fail only when the call `is_overdue`.
pub(super) fn reports_busy(request: &OmRequest, is_overdue: bool) -> bool {
    let interface = request.context.as_ref().map(|it| it.interface());
    interface == Some("s3")
        && (is_overdue || request.body.as_ref().is_some_and(Body::is_follower_read))
}

/// Whether a call failed because there was no connection to send it on.
fn is_connect_error(status: &tonic::Status) -> bool {
    let mut cause = status.source();
    while let Some(error) = cause {
        let kind = error.downcast_ref::<io::Error>().map(io::Error::kind);
        if matches!(
            kind,
            Some(
                io::ErrorKind::ConnectionRefused
                    | io::ErrorKind::HostUnreachable
                    | io::ErrorKind::NetworkUnreachable
            )
        ) {
            return true;
        }
        cause = error.source();
    }
    false
}

impl Classify for AttemptError {
    fn verdict(&self) -> Verdict {
        match self {
            Self::Transport(status) => status.verdict(),
            Self::Deferred(response) if response.status() == Status::NotLeader => {
                let leader = response.leader_om_node_id.clone();
                Verdict::NotLeader(leader.filter(|leader| !leader.is_empty()))
            }
            Self::Deferred(_) => Verdict::Retry,
        }
    }
}

impl fmt::Display for AttemptError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Transport(status) => f.write_str(&describe(status)),
            // A follower's own advice is for a cluster without a leader.
            Self::Deferred(_) if let Verdict::NotLeader(Some(leader)) = self.verdict() => write!(
                f,
                "NOT_LEADER the leader, {leader}, has not replied: it may be down, or wait for a mount that `ozone client list` shows"
            ),
            Self::Deferred(response) => {
                let message = response.message.as_deref().unwrap_or_default();
                write!(f, "{} {message}", response.status().as_str_name())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_advises_to_start_oms_only_if_it_knows_no_leader() {
        let reason = |leader: &str| {
            let response = OmResponse {
                status: Status::NotLeader.into(),
                message: Some("start a majority".to_owned()),
                leader_om_node_id: Some(leader.to_owned()),
                ..Default::default()
            };
            AttemptError::Deferred(Box::new(response)).to_string()
        };
        assert_eq!(reason(""), "NOT_LEADER start a majority");
        assert!(reason("om2:9862").contains("the leader, om2:9862, has not replied"));
    }
}
