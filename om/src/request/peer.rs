//! How a transport has authenticated the sender of a request.

use std::net::IpAddr;

use ozone_security::identity::{Role, Subject};

/// The user whose certificate may act for others.
pub(super) const SUPERUSER: &str = "root";

/// The sender of a request. Every method names all variants, so a new kind of peer inherits no trust.
#[derive(Debug, Clone)]
pub(crate) enum Peer {
    /// A client in the OM's own process.
    InProcess,
    /// A client of a plaintext listener, which binds only to loopback.
    Loopback(IpAddr),
    /// A client with a verified certificate of this cluster.
    Certificate { subject: Subject, address: IpAddr },
    /// A Hadoop client. It acts only for the user of its connection, even as root or from loopback.
    Hadoop { user: String, address: IpAddr },
}

/// The users for which a peer may act.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trust<'a> {
    AnyUser,
    Only(&'a str),
}

impl Peer {
    pub(super) fn trust(&self) -> Trust<'_> {
        match self {
            Self::InProcess | Self::Loopback(_) => Trust::AnyUser,
            Self::Certificate { subject, .. } if subject.id == SUPERUSER => Trust::AnyUser,
            Self::Certificate { subject, .. } => Trust::Only(&subject.id),
            Self::Hadoop { user, .. } => Trust::Only(user),
        }
    }

    pub(super) fn address(&self) -> Option<IpAddr> {
        match self {
            Self::InProcess => None,
            Self::Loopback(address)
            | Self::Certificate { address, .. }
            | Self::Hadoop { address, .. } => Some(*address),
        }
    }

    /// Returns the subject of a certificate that is valid only as long as its delegation token.
    pub(super) fn token_holder(&self) -> Option<&Subject> {
        match self {
            Self::InProcess | Self::Loopback(_) | Self::Hadoop { .. } => None,
            Self::Certificate { subject, .. } => (subject.role == Role::Token).then_some(subject),
        }
    }
}
