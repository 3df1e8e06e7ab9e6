//! The errors of block I/O.

use std::time::Duration;

use ozone_proto::hdds::datanode;

/// A failed read or write of a block.
#[derive(Debug, Clone, thiserror::Error)]
pub enum BlockError {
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
    /// A response violates the protocol.
    #[error("invalid response from {from}: {what}")]
    Protocol {
        /// The sender of the response.
        from: String,
        /// The violation.
        what: String,
    },
}

pub(crate) type Result<T, E = BlockError> = std::result::Result<T, E>;

impl BlockError {
    pub(crate) fn is_out_of_space(&self) -> bool {
        matches!(
            self,
            Self::Datanode {
                result: datanode::Result::DiskOutOfSpace,
                ..
            }
        )
    }

    /// Turns the refusal of a writer's token into an outage. The OM has issued the token, so the datanode lacks the key,
    /// or a clock is wrong. A timeout is an outage too, so that an allocator can tell it from one of its own.
    pub(crate) fn of_write(self) -> Self {
        match &self {
            Self::Datanode {
                result: datanode::Result::BlockTokenVerificationFailed,
                ..
            }
            | Self::Timeout { .. } => Self::unavailable("a new block", self.to_string()),
            _ => self,
        }
    }

    pub(crate) fn no_response(address: &str, timeout: Duration) -> Self {
        Self::Timeout {
            what: format!("datanode {address}"),
            after_ms: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX),
            reason: "no response".into(),
        }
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
