//! The identity in a certificate's subject.
//!
//! A subject has the form `CN=<role>@<host>, OU=<server id>, O=<cluster id>`, so a listener can check the caller's role
//! and cluster.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ozone_rpc::channel::ServerRole;
use x509_parser::prelude::{FromDer, X509Certificate, X509Name};

use crate::subtree::{InvalidSubtree, MountLimits};

/// The user that may act for others.
pub const SUPERUSER: &str = "root";

/// The kind of process that a certificate was issued to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// A Storage Container Manager.
    Scm,
    /// The sub-CA of a Storage Container Manager.
    ScmSub,
    /// An Ozone Manager.
    Om,
    /// A datanode.
    Datanode,
    /// A user. The subject's id is its name.
    Client,
    /// A job with a delegation token. The subject's id is a user name, and its host the number of the token.
    Token,
    /// A join bundle, which may request server certificates. The subject's id lists the allowed node types.
    Join,
    /// A mount for all users of a host. The subject's id is its [`MountLimits`].
    Mount,
    /// An S3 or HttpFS gateway.
    Gateway,
    /// Recon, with the console.
    Recon,
}

impl Role {
    /// Returns the node type used in signing requests.
    pub fn node_type(self) -> &'static str {
        match self {
            Self::Om => "OM",
            Self::Datanode => "DATANODE",
            Self::Scm | Self::ScmSub => "SCM",
            Self::Client => "CLIENT",
            Self::Token => "TOKEN",
            Self::Join => "JOIN",
            Self::Mount => "MOUNT",
            Self::Gateway => "GATEWAY",
            Self::Recon => "RECON",
        }
    }

    /// Returns the role issued for a node type. `SCM` maps to [`Self::ScmSub`].
    pub fn of_node_type(node_type: &str) -> Option<Self> {
        let all = [
            Self::Om,
            Self::Datanode,
            Self::ScmSub,
            Self::Client,
            Self::Token,
            Self::Join,
            Self::Mount,
            Self::Gateway,
            Self::Recon,
        ];
        all.into_iter().find(|role| role.node_type() == node_type)
    }

    /// Whether the role is that of an SCM, an OM or a datanode.
    pub fn is_server(self) -> bool {
        matches!(self, Self::Scm | Self::ScmSub | Self::Om | Self::Datanode)
    }

    /// Whether the role is that of a client that acts for all users, but does not administer the cluster.
    pub fn is_service(self) -> bool {
        matches!(self, Self::Mount | Self::Gateway | Self::Recon)
    }

    /// Whether the role may accept TLS connections.
    pub fn listens(self) -> bool {
        self.is_server() || self.serves_https()
    }

    /// Whether the role's certificates also have the public name of its service.
    pub fn serves_https(self) -> bool {
        matches!(self, Self::Gateway | Self::Recon)
    }
}

impl From<Role> for ServerRole {
    fn from(role: Role) -> Self {
        Self {
            name: role.node_type(),
            of_certificate: |der| Some(Subject::of_certificate(der)?.role.node_type()),
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Scm => "scm",
            Self::ScmSub => "scm-sub",
            Self::Om => "om",
            Self::Datanode => "dn",
            Self::Client => "client",
            Self::Token => "token",
            Self::Join => "join",
            Self::Mount => "mount",
            Self::Gateway => "gateway",
            Self::Recon => "recon",
        })
    }
}

impl FromStr for Role {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "scm" => Ok(Self::Scm),
            "scm-sub" => Ok(Self::ScmSub),
            "om" => Ok(Self::Om),
            "dn" => Ok(Self::Datanode),
            "client" => Ok(Self::Client),
            "token" => Ok(Self::Token),
            "join" => Ok(Self::Join),
            "mount" => Ok(Self::Mount),
            "gateway" => Ok(Self::Gateway),
            "recon" => Ok(Self::Recon),
            _ => Err(()),
        }
    }
}

/// Returns the name under which a listener counts the connections and calls of a DER certificate. All certificates of an
/// ordinary user share one name. Servers, services and the superuser have one for each role and address.
pub fn client_name(certificate: &[u8], address: IpAddr) -> Option<String> {
    let Subject { role, id, .. } = Subject::of_certificate(certificate)?;
    Some(match role {
        Role::Client | Role::Token if id != SUPERUSER => format!("user {id}"),
        _ => format!("{role} at {address}"),
    })
}

/// The owner of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject {
    /// The kind of process.
    pub role: Role,
    /// The owner's host name.
    pub host: String,
    /// The UUID in a server's `VERSION` file, or a client's user name.
    pub id: String,
    /// The owner's cluster.
    pub cluster_id: String,
}

impl Subject {
    /// Returns `<role>@<host>`.
    pub fn common_name(&self) -> String {
        format!("{}@{}", self.role, self.host)
    }

    /// Returns the user in whose name a client makes its own requests.
    pub fn user(&self) -> &str {
        match self.role.is_service() {
            true => SUPERUSER,
            false => &self.id,
        }
    }

    /// Returns the limits of a mount. Other roles have none.
    pub fn limits(&self) -> Result<MountLimits, InvalidSubtree> {
        match self.role {
            Role::Mount => self.id.parse(),
            _ => Ok(MountLimits::default()),
        }
    }

    /// Returns the number of the delegation token that the certificate stands for.
    pub fn token_id(&self) -> Option<u64> {
        self.host.parse().ok().filter(|_| self.role == Role::Token)
    }

    /// Parses the subject of a DER certificate. Returns `None` if it does not have the expected form.
    pub fn of_certificate(der: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let name = certificate.subject();
        let common_name = only(name.iter_common_name())?;
        let (role, host) = common_name.split_once('@')?;
        Some(Self {
            role: role.parse().ok()?,
            host: host.to_owned(),
            id: only(name.iter_organizational_unit())?,
            cluster_id: only(name.iter_organization())?,
        })
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, id, cluster) = (self.common_name(), &self.id, &self.cluster_id);
        write!(f, "CN={name},OU={id},O={cluster}")
    }
}

/// Returns the value of an attribute if it occurs exactly once.
fn only<'a>(
    mut values: impl Iterator<Item = &'a x509_parser::x509::AttributeTypeAndValue<'a>>,
) -> Option<String> {
    let value = values.next()?.as_str().ok()?.to_owned();
    values.next().is_none().then_some(value)
}

/// Formats a distinguished name for error messages.
pub(crate) fn name_text(name: &X509Name<'_>) -> String {
    name.to_string()
}
