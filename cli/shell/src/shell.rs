//! A command's configuration and its lazily opened cluster connection.

use std::time::Duration;

use ozone_client::{Client, ClientConfig, ClientError};
use ozone_common::caller::Caller;
use ozone_config::Config;
use tokio::sync::OnceCell;

use crate::args::address::Address;
use crate::error::{CliError, Result};
use crate::mount_path::{MountPath, Syntax};

/// How long to wait for an unreachable OM. Short, because the shell is interactive.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Names the user while security is off, as in Hadoop.
const USER_VARIABLE: &str = "HADOOP_USER_NAME";

/// Fails immediately if no OM host name resolves: retrying cannot fix a mistyped name.
async fn check_hosts(servers: &[String]) -> Result<()> {
    let mut reason = String::new();
    for server in servers {
        match tokio::net::lookup_host(server.as_str()).await {
            Ok(_) => return Ok(()),
            Err(error) => reason = error.to_string(),
        }
    }
    let servers = servers.to_vec();
    Err(ClientError::NoOm { servers, reason }.into())
}

/// Connects to the configured cluster, allowing [`CONNECT_TIMEOUT`] for the first reply.
pub async fn connect(config: &Config) -> Result<Client> {
    let is_secure = config.get_bool("ozone.security.enabled")?;
    let mut config = ClientConfig::from_config(config)?;
    if let Some(user) = std::env::var(USER_VARIABLE)
        .ok()
        .filter(|user| !is_secure && !user.is_empty())
    {
        config.caller = Caller::named(&user);
    }
    config.first_deadline = CONNECT_TIMEOUT;
    check_hosts(&config.om).await?;
    Ok(Client::connect(config).await?)
}

/// Connects to the cluster in the address of a bucket. Also returns the names of the volume and the bucket.
pub async fn connect_to_bucket(
    address: &str,
    config: &Config,
) -> Result<(Client, String, String), Box<dyn std::error::Error + Send + Sync>> {
    let shell = Shell::new(config);
    let address = shell.address(address).await?;
    let (volume, bucket) = address.bucket()?;
    let client = shell.client(&address).await?.clone();
    Ok((client, volume.to_owned(), bucket.to_owned()))
}

/// Like [`crate::cluster_path`], for a command that needs no OM otherwise. Connects only for a path in a mount.
pub async fn resolve_path_alone(text: &str, config: &Config) -> anyhow::Result<String> {
    let Some(path) = MountPath::find(text, Syntax::Shell).await else {
        return Ok(text
            .strip_prefix("o3:///")
            .map_or_else(|| text.to_owned(), |path| format!("/{path}")));
    };
    let client = Box::pin(connect(config)).await?;
    let address = path.resolve(&client).await;
    client.close().await;
    Ok(address?)
}

/// The context of one command. A command uses a single cluster.
#[derive(Debug)]
pub struct Shell<'a> {
    config: &'a Config,
    client: OnceCell<Client>,
}

impl<'a> Shell<'a> {
    pub fn new(config: &'a Config) -> Self {
        Self {
            config,
            client: OnceCell::new(),
        }
    }

    pub(crate) fn config(&self) -> &Config {
        self.config
    }

    /// Parses an address, or resolves a path in a mount of the configured cluster.
    pub async fn address(&self, text: &str) -> Result<Address> {
        self.address_beside(text, &Address::default()).await
    }

    /// Like [`Self::address`], for a command that runs in the cluster of `other`.
    pub(crate) async fn address_beside(&self, text: &str, other: &Address) -> Result<Address> {
        let Some(path) = MountPath::find(text, Syntax::Shell).await else {
            return Address::parse(text);
        };
        let client = Box::pin(self.client(other)).await?;
        let mut address = Address::parse(&path.resolve(client).await?)?;
        address.is_from_mount = true;
        Ok(address)
    }

    /// Returns the key that `text` names in `bucket`. It can be a path only if the bucket was one, because `./a` is a
    /// valid key.
    pub(crate) async fn key_in(&self, bucket: &Address, text: &str) -> Result<String> {
        if !bucket.is_from_mount || MountPath::find(text, Syntax::Shell).await.is_none() {
            return Ok(text.to_owned());
        }
        let ((volume, name), address) = (bucket.bucket()?, self.address(text).await?);
        let found = address.parts();
        if (found.volume, found.bucket) != (volume, name) {
            return Err(CliError::Argument(format!(
                "{text} is outside {volume}/{name}: give a path in that bucket"
            )));
        }
        Ok(found.key.to_owned())
    }

    /// Returns the client. The first call connects to the cluster in `address`.
    pub async fn client(&self, address: &Address) -> Result<&Client> {
        let connect = || async { connect(&address.apply_to(self.config)?).await };
        self.client.get_or_try_init(connect).await
    }

    /// Closes the client, if it was connected.
    pub(crate) async fn close(&self) {
        if let Some(client) = self.client.get() {
            client.close().await;
        }
    }
}
