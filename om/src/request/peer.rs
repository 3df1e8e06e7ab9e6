//! How a transport has authenticated the sender of a request.

use std::net::IpAddr;

use ozone_security::identity::{Role, SUPERUSER, Subject};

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
    Hadoop {
        user: String,
        address: IpAddr,
        proof: Proof,
        /// The service that has authenticated, if it acts for `user` as a proxy user.
        real_user: Option<String>,
    },
}

/// How a Hadoop client has proved its name.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Proof {
    /// It is on a listed network, or on loopback while security is off.
    None,
    Ticket,
    /// With the password of the delegation token that has this id.
    Token(u64),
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
            Self::Certificate { subject, .. } if subject.user() == SUPERUSER => Trust::AnyUser,
            Self::Certificate { subject, .. } => Trust::Only(&subject.id),
            Self::Hadoop { user, .. } => Trust::Only(user),
        }
    }

    /// Returns the certificate of a mount, a gateway or Recon, whose role limits its requests.
    pub(super) fn service(&self) -> Option<&Subject> {
        match self {
            Self::InProcess | Self::Loopback(_) | Self::Hadoop { .. } => None,
            Self::Certificate { subject, .. } => subject.role.is_service().then_some(subject),
        }
    }

    pub(super) fn has_tls(&self) -> bool {
        match self {
            Self::InProcess | Self::Loopback(_) | Self::Hadoop { .. } => false,
            Self::Certificate { .. } => true,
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

    /// Returns the user and the id of the delegation token on which the peer's rights depend.
    pub(crate) fn token(&self) -> Option<(&str, u64)> {
        match self {
            Self::InProcess | Self::Loopback(_) => None,
            Self::Certificate { subject, .. } => (subject.role == Role::Token)
                .then(|| (subject.id.as_str(), subject.token_id().unwrap_or_default())),
            Self::Hadoop { user, proof, .. } => match proof {
                Proof::None | Proof::Ticket => None,
                Proof::Token(id) => Some((user.as_str(), *id)),
            },
        }
    }
}
