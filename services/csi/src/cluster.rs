//! The connection to the cluster.

use std::sync::Arc;

use ozone_client::{Client, ClientConfig};
use tokio::sync::OnceCell;

use crate::error::Result;

/// Connects on first use, so that a plugin also starts during an outage of the cluster. Clones share the connection.
#[derive(Clone)]
pub(crate) struct Cluster {
    config: Arc<ClientConfig>,
    client: Arc<OnceCell<Client>>,
}

impl Cluster {
    pub(crate) fn new(config: ClientConfig) -> Self {
        Self {
            config: Arc::new(config),
            client: Arc::new(OnceCell::new()),
        }
    }

    pub(crate) async fn client(&self) -> Result<&Client> {
        let connect = || Client::connect(ClientConfig::clone(&self.config));
        Ok(self.client.get_or_try_init(connect).await?)
    }
}
