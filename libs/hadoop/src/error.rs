//! Errors that a client turns into Java exceptions.

use std::io;

use crate::ipc::rpc_response_header_proto::RpcErrorCodeProto as Code;

// Apache Ozone has its own copy of Hadoop's RPC classes, in the package `ipc_`.
const SERVER: &str = "org.apache.hadoop.ipc_.RpcServerException";
const NO_SUCH_METHOD: &str = "org.apache.hadoop.ipc_.RpcNoSuchMethodException";
const NO_SUCH_PROTOCOL: &str = "org.apache.hadoop.ipc_.RpcNoSuchProtocolException";
const VERSION_MISMATCH: &str = "org.apache.hadoop.ipc_.RPC$VersionMismatch";
const RETRIABLE: &str = "org.apache.hadoop.ipc_.RetriableException";
const ACCESS_CONTROL: &str = "org.apache.hadoop.security.AccessControlException";

/// The failure of a call or a connection. Apache Ozone's client retries almost every class hundreds of times, so a
/// service reports a final refusal in its reply instead.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct RpcError {
    pub(crate) class: &'static str,
    pub(crate) code: Code,
    pub(crate) message: String,
}

impl RpcError {
    /// An exception of the service. `class` is the full name of its Java class.
    pub fn new(class: &'static str, message: impl Into<String>) -> Self {
        Self::with_code(class, Code::ErrorApplication, message)
    }

    /// A failed authentication. The client tries each server once.
    pub fn unauthorized(message: impl Into<String>) -> Self {
        Self::with_code(ACCESS_CONTROL, Code::FatalUnauthorized, message)
    }

    pub(crate) fn malformed(message: impl Into<String>) -> Self {
        Self::with_code(SERVER, Code::FatalInvalidRpcHeader, message)
    }

    pub(crate) fn version_mismatch(message: String) -> Self {
        Self::with_code(VERSION_MISMATCH, Code::FatalVersionMismatch, message)
    }

    pub(crate) fn no_such_method(message: String) -> Self {
        Self::with_code(NO_SUCH_METHOD, Code::ErrorNoSuchMethod, message)
    }

    pub(crate) fn no_such_protocol(message: String) -> Self {
        Self::with_code(NO_SUCH_PROTOCOL, Code::ErrorNoSuchProtocol, message)
    }

    pub(crate) fn retriable(message: impl Into<String>) -> Self {
        Self::with_code(RETRIABLE, Code::ErrorRpcServer, message)
    }

    fn with_code(class: &'static str, code: Code, message: impl Into<String>) -> Self {
        Self {
            class,
            code,
            message: message.into(),
        }
    }
}

impl From<io::Error> for RpcError {
    fn from(error: io::Error) -> Self {
        Self::retriable(format!("the connection failed: {error}"))
    }
}

impl From<prost::DecodeError> for RpcError {
    fn from(error: prost::DecodeError) -> Self {
        Self::malformed(format!("malformed frame: {error}"))
    }
}
