//! The server side of Hadoop RPC version 9, and the OM's messages on it (docs/design/data-path.md).
//!
//! A [`Server`] takes connections from a gRPC listener. Its [`Service`] authenticates each one in a [`Handshake`], and
//! then executes the connection's calls concurrently.

mod error;
mod frame;
mod handshake;
mod limits;
pub mod om;
mod server;
mod stream;

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic)]
mod generated {
    pub mod common {
        include!(concat!(env!("OUT_DIR"), "/hadoop.common.rs"));
    }
    pub mod om {
        include!(concat!(env!("OUT_DIR"), "/hadoop.om.rs"));
    }
}

pub use error::RpcError;
/// The headers of frames, and the messages of the handshake.
pub use generated::common as ipc;
pub use handshake::Handshake;
pub use limits::Limits;
pub use server::{CallId, Server, Service};
pub use stream::Protection;
