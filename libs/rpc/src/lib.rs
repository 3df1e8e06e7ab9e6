//! RPC between processes: gRPC listeners and channels with matching settings, peer authentication, and retries.
//!
//! - [`server`] serves tonic services (plaintext on loopback, or TLS) with bounded memory and graceful shutdown.
//! - [`channel`] keeps one channel per address, and opens separate connections for data.
//! - [`messages`] streams file data without copies in the codec.
//! - [`unary`] makes a call with one frame in each direction.
//! - [`failover`] finds the leader among several servers and retries within a deadline.
//! - [`discovery`] lists the SCMs that have joined since the start of the process.
//! - [`liveness`] distinguishes an unresponsive server from a slow one.
//! - [`tls`] ends the connections of revoked peers.
//! - [`trust`] turns TLS failures into readable errors.
//! - [`local`] passes file descriptors to clients on the same host.
//! - [`load`] counts requests and bytes by their source.
//! - [`own_user`] closes listeners to the other users of the host.
//! - [`call`] assigns call ids, which distinguish a retry from a new call.

mod activity;
mod admission;
pub mod call;
pub mod channel;
pub mod discovery;
pub mod failover;
pub mod liveness;
pub mod load;
pub mod local;
pub mod messages;
pub mod own_user;
mod probation;
pub mod server;
mod stream;
pub mod tls;
pub mod trust;
pub mod unary;

/// Maximum message size in bytes. Both clients and services must set it: `.max_decoding_message_size(MAX_MESSAGE)`.
pub const MAX_MESSAGE: usize = 64 << 20;
/// The method that carries the requests of clients to an OM.
pub const OM_PATH: &str = "/hadoop.ozone.OzoneManagerService/submitRequest";
/// gRPC metadata with a cluster id. An OM's reply names its cluster, and the client repeats that in later requests.
pub const CLUSTER_ID_HEADER: &str = "ozone-cluster-id";
/// gRPC metadata in an OM's reply, if there are several OMs: their client addresses, separated by commas.
pub const MEMBERS_HEADER: &str = "ozone-members";
/// Flow-control window of one call, in bytes. Unread data beyond it causes backpressure.
pub const STREAM_WINDOW: u32 = 8 << 20;
/// Flow-control window of a connection, in bytes.
pub const CONNECTION_WINDOW: u32 = 32 << 20;
/// Maximum HTTP/2 frame size in bytes. Both ends must set it. With the overhead of TLS, a frame fits four
/// offloaded TCP segments.
pub const MAX_FRAME: u32 = 252 << 10;
