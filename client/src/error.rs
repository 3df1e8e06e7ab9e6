//! Typed client errors, which each interface translates to an errno, an S3 error code or a message.

use ozone_blockio::BlockError;
use ozone_common::names::NameError;
use ozone_config::ConfigError;
use ozone_model::native_acl::MISSING_RIGHT;
use ozone_proto::hdds::datanode;
use ozone_proto::om::Status;

/// The error of a client call.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ClientError {
    /// The OM rejected the request.
    #[error("{message}")]
    Om {
        /// The status code.
        status: Status,
        /// The OM's message, or the name of the status if it sent none.
        message: String,
    },
    /// A datanode rejected the request.
    #[error("datanode {node}: {}: {message}", result.as_str_name())]
    Datanode {
        /// The result code.
        result: datanode::Result,
        /// The datanode's message.
        message: String,
        /// The datanode's address.
        node: String,
    },
    /// A server or resource is unavailable.
    #[error("{what} unavailable: {reason}")]
    Unavailable {
        /// The server or resource.
        what: String,
        /// The last failure seen.
        reason: String,
    },
    /// No OM is reachable.
    #[error(
        "cannot reach an OM at {} (ozone.om.address): {reason}; check that it is running", servers.join(", ")
    )]
    NoOm {
        /// The addresses that were tried.
        servers: Vec<String>,
        /// The last failure seen.
        reason: String,
    },
    /// A request timed out.
    #[error("{what}: timed out after {after_ms} ms: {reason}")]
    Timeout {
        /// The server that did not reply.
        what: String,
        /// The timeout in milliseconds.
        after_ms: u64,
        /// The last failure seen while waiting.
        reason: String,
    },
    /// Too few copies are intact, even with those that are unreachable.
    #[error(
        "block {block} is lost ({reason}): upload the file again; \
         `ozone admin fsck --deep` lists other lost files, but checks no authentication tags"
    )]
    Lost {
        /// `container:local`.
        block: String,
        /// The error of each copy.
        reason: String,
    },
    /// The OM may have received a change, and did not reply.
    #[error("the outcome of the change is unknown: {reason}")]
    Unknown {
        /// The last failure.
        reason: String,
    },
    /// The session was closed or not renewed in time. Its state at the OM is lost.
    #[error("the session with the OM expired")]
    SessionExpired,
    /// A response violates the protocol.
    #[error("invalid response from {from}: {what}")]
    Protocol {
        /// The sender of the response.
        from: String,
        /// The violation.
        what: String,
    },
    /// Reading the caller's own data failed.
    #[error("cannot read the data to store: {reason}")]
    Input {
        /// The error of the source.
        reason: String,
    },
    /// An invalid name.
    #[error(transparent)]
    Names(#[from] NameError),
    /// An invalid configuration.
    #[error("{0}")]
    Config(String),
}

/// The result of a client call.
pub type Result<T, E = ClientError> = std::result::Result<T, E>;

impl ClientError {
    /// Whether the OM has refused to share extents, so that the caller must copy the data. That includes a source that
    /// changes between the pages of a copy.
    pub fn cannot_share(&self) -> bool {
        matches!(
            self.om_status(),
            Some(Status::NotSupportedOperation | Status::AtomicWriteConflict)
        )
    }

    /// Returns the status if the OM rejected the request.
    pub fn om_status(&self) -> Option<Status> {
        match self {
            Self::Om { status, .. } => Some(*status),
            _ => None,
        }
    }

    /// Whether the OM has refused the request, and would refuse it again.
    pub fn is_refusal(&self) -> bool {
        self.om_status().is_some() && !self.is_transient()
    }

    /// Whether an ACL or a policy has refused the request, rather than a rule for owners or administrators.
    pub fn is_missing_right(&self) -> bool {
        matches!(self, Self::Om { status: Status::PermissionDenied, message } if message.contains(MISSING_RIGHT))
    }

    /// Whether a retry may succeed once servers or the network recover.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unavailable { .. }
            | Self::NoOm { .. }
            | Self::Timeout { .. }
            | Self::SessionExpired => true,
            Self::Datanode { result, .. } => {
                *result != datanode::Result::RangeTrimmed && self.errno() == libc::EIO
            }
            Self::Om { status, .. } => matches!(
                status,
                Status::NotLeader
                    | Status::Busy
                    | Status::OmNotInitialized
                    | Status::RatisError
                    | Status::ScmInSafeMode
                    | Status::KeyAllocationError
                    | Status::SessionExpired
                    | Status::Timeout
            ),
            _ => false,
        }
    }

    /// Whether the error maps to `ENOSPC`.
    pub fn is_out_of_space(&self) -> bool {
        self.errno() == libc::ENOSPC
    }

    /// Whether the error maps to `ENOENT`.
    pub fn is_not_found(&self) -> bool {
        self.errno() == libc::ENOENT
    }

    pub(crate) fn om(status: Status, message: impl Into<String>) -> Self {
        let message = message.into();
        let message = if message.is_empty() {
            status.as_str_name().to_owned()
        } else {
            message
        };
        Self::Om { status, message }
    }

    pub(crate) fn protocol(from: impl Into<String>, what: impl Into<String>) -> Self {
        let (from, what) = (from.into(), what.into());
        Self::Protocol { from, what }
    }

    pub(crate) fn unavailable(what: impl Into<String>, reason: impl Into<String>) -> Self {
        let (what, reason) = (what.into(), reason.into());
        Self::Unavailable { what, reason }
    }
}

impl From<ConfigError> for ClientError {
    fn from(error: ConfigError) -> Self {
        Self::Config(error.to_string())
    }
}

impl From<BlockError> for ClientError {
    fn from(error: BlockError) -> Self {
        match error {
            BlockError::Datanode {
                result,
                message,
                node,
            } => Self::Datanode {
                result,
                message,
                node,
            },
            BlockError::Unavailable { what, reason } => Self::Unavailable { what, reason },
            BlockError::Timeout {
                what,
                after_ms,
                reason,
            } => Self::Timeout {
                what,
                after_ms,
                reason,
            },
            BlockError::Lost { block, reason } => Self::Lost { block, reason },
            BlockError::Protocol { from, what } => Self::Protocol { from, what },
        }
    }
}
