//! The entry points: gRPC for clients, for other datanodes and for SCM, and a Unix socket for clients on this host.

mod admission;
mod anonymous;
mod client;
mod command;
mod peer;
mod probe;
mod short_circuit;

pub(crate) use self::client::ClientService;
pub(crate) use self::peer::PeerService;
pub(crate) use self::probe::ProbeService;
pub(crate) use self::short_circuit::ShortCircuitService;
