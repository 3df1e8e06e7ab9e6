//! A command's configuration and its lazily opened cluster connection.

use std::time::Duration;

use ozone_client::{Client, ClientConfig, ClientError};
use ozone_common::caller::Caller;
use ozone_common::config::Config;
use tokio::sync::OnceCell;

use crate::args::address::Address;
use crate::error::Result;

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
pub(crate) async fn connect(config: &Config) -> Result<Client> {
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
    let address = Address::parse(address)?;
    let (volume, bucket) = address.bucket()?;
    let client = connect(&address.apply_to(config)?).await?;
    Ok((client, volume.to_owned(), bucket.to_owned()))
}

/// The context of one command. A command uses a single cluster.
#[derive(Debug)]
pub(crate) struct Shell<'a> {
    config: &'a Config,
    client: OnceCell<Client>,
}

impl<'a> Shell<'a> {
    pub(crate) fn new(config: &'a Config) -> Self {
        Self {
            config,
            client: OnceCell::new(),
        }
    }

    pub(crate) fn config(&self) -> &Config {
        self.config
    }

    /// Returns the client. The first call connects to the cluster in `address`.
    pub(crate) async fn client(&self, address: &Address) -> Result<&Client> {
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
