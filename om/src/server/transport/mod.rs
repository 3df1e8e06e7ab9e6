//! The wire protocols. A transport decodes a request, and reports how its peer was authenticated.

pub mod grpc;
pub(crate) mod hadoop;
