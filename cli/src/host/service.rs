//! The services of a host, and their ports.

use std::fmt;

use anyhow::Result;
use clap::ValueEnum;
use ozone_config::Config;
use ozone_security::join::JoinRole;

use super::account::Tier;

/// The services in the order of their start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Service {
    Scm,
    Datanode,
    /// The additional datanodes of a cluster that was created by `ozone up`.
    Drain,
    Om,
    S3g,
    Recon,
}

impl Service {
    pub(super) fn of_role(role: &JoinRole) -> Option<Self> {
        match role {
            JoinRole::Scm => Some(Self::Scm),
            JoinRole::Om => Some(Self::Om),
            JoinRole::Datanode => Some(Self::Datanode),
            JoinRole::Gateway => Some(Self::S3g),
            JoinRole::Recon => Some(Self::Recon),
            JoinRole::Mount => None,
        }
    }

    pub(super) fn tier(self) -> Tier {
        match self {
            Self::Scm | Self::Datanode | Self::Drain | Self::Om => Tier::Servers,
            Self::S3g | Self::Recon => Tier::Web,
        }
    }

    /// Returns the arguments of `ozone` that run the service.
    pub(super) fn arguments(self) -> Vec<String> {
        let group = (self == Self::Drain).then(|| "host".to_owned());
        group.into_iter().chain([self.to_string()]).collect()
    }

    /// Returns the keys of its listeners for RPC.
    pub(super) fn rpc_keys(self) -> &'static [&'static str] {
        match self {
            Self::Scm => &[
                "ozone.scm.client.address",
                "ozone.scm.datanode.address",
                "ozone.scm.block.client.address",
                "ozone.scm.security.service.address",
                "ozone.scm.ratis.port",
            ],
            Self::Om => &["ozone.om.address", "ozone.om.ratis.port"],
            Self::Datanode => &[
                "hdds.container.ipc.port",
                "hdds.container.ratis.server.port",
            ],
            Self::Drain | Self::S3g | Self::Recon => &[],
        }
    }

    /// Returns the keys of its listeners for HTTP. The first serves `/health`.
    pub(super) fn http_keys(self) -> &'static [&'static str] {
        match self {
            Self::Scm => &["ozone.scm.http-address"],
            Self::Om => &["ozone.om.http-address"],
            Self::Datanode => &["hdds.datanode.http-address"],
            Self::Drain => &[],
            Self::S3g => &["ozone.s3g.webadmin.http-address", "ozone.s3g.http-address"],
            Self::Recon => &["ozone.recon.http-address"],
        }
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

/// Returns the port of a listener's key.
pub(super) fn port(config: &Config, key: &str) -> Result<u16> {
    Ok(match key.ends_with(".port") {
        true => config.get_port(key)?,
        false => config.get_address(key)?.port,
    })
}
