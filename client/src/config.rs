//! Client configuration.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ozone_blockio::BlockConfig;
use ozone_common::caller::Caller;
use ozone_common::clock::{Clock, SystemClock};
use ozone_common::net::{Net, TcpNet};
use ozone_common::rng::{OsRng, Rng};
use ozone_config::topology::reader_rack;
use ozone_config::{Config, om_nodes};
use ozone_proto::om::ozone_manager_service_server::OzoneManagerService;
use ozone_rpc::channel::ClientIdentity;
use ozone_security::settings::client_identity;
use ozone_security::settings::local_hostname;
use ozone_security::subtree::MountLimits;

use crate::{ClientError, Result};

/// Maximum block length, as a multiple of the allocated size.
const MAX_BLOCK_GROWTH: u64 = 4;

/// The service of an OM in this process.
#[derive(Clone)]
pub struct LocalOm(pub Arc<dyn OzoneManagerService>);

impl fmt::Debug for LocalOm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LocalOm")
    }
}

/// Addresses, identity, sizes and timeouts of a client.
#[derive(Debug, Clone)]
pub struct ClientConfig {
    /// `host:port` of each OM. Any of them may be the leader.
    pub om: Vec<String>,
    /// The only OM, if it runs in this process. Calls to it bypass the network, and carry no certificate.
    pub local_om: Option<LocalOm>,
    /// Whether lookups and listings go to all OMs in turn. A follower grants no lease.
    pub follower_reads: bool,
    /// The default caller of requests.
    pub caller: Caller,
    /// Whether the credentials are those of an ordinary user, and cannot act for others.
    pub is_single_user: bool,
    /// The limits in the certificate of a mount host. The OM enforces them.
    pub limits: MountLimits,
    /// A flush of up to this many bytes is stored as inline data in the OM.
    pub inline_limit: usize,
    /// Free space that the allocation of a block requires, in bytes.
    pub block_size: u64,
    /// Sizes and timeouts of block reads and writes.
    pub blocks: BlockConfig,
    /// Bytes that one reader prefetches; up to eight times as many while that raises its rate.
    pub read_ahead: usize,
    /// Total time for an OM call, including retries and failover.
    pub om_deadline: Duration,
    /// Total time for a call as long as no OM has ever replied. Interactive commands set a shorter one than a mount.
    pub first_deadline: Duration,
    /// How long reads and uploads wait for datanodes that make no progress.
    pub data_deadline: Duration,
    /// Timeout for establishing a connection.
    pub connect_timeout: Duration,
    /// Opens connections to servers.
    pub net: Arc<dyn Net>,
    /// Credentials for mutual authentication with servers.
    pub identity: ClientIdentity,
    /// The clock for retry backoff.
    pub clock: Arc<dyn Clock>,
    /// Source of ids and jitter.
    pub rng: Arc<dyn Rng>,
}

impl ClientConfig {
    /// Returns the defaults, with the user of this process as the caller.
    pub fn new(om: Vec<String>) -> Self {
        Self {
            om,
            local_om: None,
            follower_reads: false,
            caller: Caller::of_process(),
            is_single_user: false,
            limits: MountLimits::default(),
            inline_limit: 16 << 10,
            block_size: 256 << 20,
            blocks: BlockConfig::default(),
            read_ahead: 16 << 20,
            om_deadline: Duration::from_secs(60),
            first_deadline: Duration::from_secs(60),
            // A gateway must answer before its clients give up, which AWS SDKs do after 60 s.
            data_deadline: Duration::from_secs(30),
            connect_timeout: Duration::from_secs(5),
            net: TcpNet::shared(),
            identity: ClientIdentity::Plaintext,
            clock: Arc::new(SystemClock::new()),
            rng: Arc::new(OsRng),
        }
    }

    /// Applies `config` to the defaults. With security enabled, this reads the client's identity file.
    pub fn from_config(config: &Config) -> Result<Self> {
        let om = om_nodes(config)?;
        let mut client = Self::new(om.iter().map(|node| node.address.to_string()).collect());
        client.follower_reads = config.get_bool("ozone.client.follower.read.enabled")?;
        client.block_size = config.get_size("ozone.scm.block.size")?;
        client.blocks.max_block_size = MAX_BLOCK_GROWTH.saturating_mul(client.block_size);
        client.blocks.chunk_size = as_usize(config.get_size("ozone.scm.chunk.size")?);
        let window = config.get_size("ozone.client.bytes.per.checksum")?;
        client.blocks.bytes_per_checksum = u32::try_from(window).unwrap_or(u32::MAX);
        client.blocks.rack = reader_rack(config, &local_hostname())?;
        client.connect_timeout = config.get_duration("ozone.client.connection.timeout")?;
        client.blocks.read_timeout = config.get_duration("ozone.client.read.timeout")?;
        client.blocks.write_timeout = config.get_duration("ozone.client.write.timeout")?;
        let (identity, subject) =
            client_identity(config).map_err(|e| ClientError::Config(e.to_string()))?;
        client.identity = identity;
        let Some(subject) = subject else {
            return Ok(client);
        };
        client.limits = subject
            .limits()
            .map_err(|e| ClientError::Config(e.to_string()))?;
        let user = subject.user();
        if user != "root" {
            client.is_single_user = true;
            if user != client.caller.user {
                client.caller = Caller::named(user);
            }
        }
        Ok(client)
    }

    /// Like [`Self::from_config`], for a gateway or Recon. With security on, its own requests have the rights of its
    /// certificate, whichever user runs the process.
    pub fn for_service(config: &Config) -> Result<Self> {
        let mut client = Self::from_config(config)?;
        if !client.is_single_user && matches!(client.identity, ClientIdentity::Tls(_)) {
            client.caller = Caller::named("root");
        }
        Ok(client)
    }
}

fn as_usize(size: u64) -> usize {
    usize::try_from(size).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn config_lists_every_om_of_the_service() {
        let config = Config::from_pairs([
            ("ozone.om.service.ids", "s1"),
            ("ozone.om.nodes.s1", "om1,om2"),
            ("ozone.om.address.s1.om1", "h1:9862"),
            ("ozone.om.address.s1.om2", "h2:9999"),
            ("ozone.scm.block.size", "64MB"),
        ])
        .unwrap();
        let client = ClientConfig::from_config(&config).unwrap();
        assert_eq!(client.om, ["h1:9862", "h2:9999"]);
        assert_eq!(client.block_size, 64 << 20);
        assert_eq!(client.blocks.bytes_per_checksum, 16 << 10);
    }
}
