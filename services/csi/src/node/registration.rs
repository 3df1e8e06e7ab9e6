//! Announces the node plugin to the kubelet, which watches a directory for sockets.

use std::future::pending;
use std::path::Path;

use tokio::sync::mpsc;
use tonic::transport::Server;
use tonic::{Request, Response};

use crate::calls::Reply;
use crate::error::{CsiError, Result};
use crate::identity::DRIVER;
use crate::socket;
use crate::wire::registration::registration_server::{Registration, RegistrationServer};
use crate::wire::registration::{Empty, PluginInfo, RegistrationStatus};

/// The kubelet sends the percent-encoded path of this socket as the authority of its requests. `h2` refuses a `%` in a
/// host name, but accepts it in the user's name before an `@`.
const SOCKET: &str = "ozone.csi@node.sock";

/// Announces the plugin at `endpoint`. Returns only a failure, after which a restart makes the kubelet try again.
pub(super) async fn serve(registry: Option<&Path>, endpoint: &Path) -> Result<()> {
    let Some(registry) = registry else {
        return pending().await;
    };
    let absolute = std::path::absolute(endpoint);
    let endpoint = absolute.map_err(|error| CsiError::system("resolve", endpoint, error))?;
    let (refusals, mut refused) = mpsc::channel(1);
    let registrar = Registrar {
        endpoint: endpoint.display().to_string(),
        refusals,
    };
    let path = registry.join(SOCKET);
    let incoming = socket::listen(&path).await?;
    let serving = Server::builder()
        .add_service(RegistrationServer::new(registrar))
        .serve_with_incoming(incoming);
    tokio::select! {
        outcome = serving => socket::ended(&path, outcome),
        Some(reason) = refused.recv() => {
            Err(CsiError::Failed(format!("the kubelet has refused the node plugin: {reason}")))
        }
    }
}

/// Makes the kubelet hold back its calls until the next plugin registers.
pub(super) async fn withdraw(registry: Option<&Path>) {
    if let Some(registry) = registry {
        // The next plugin replaces a socket that stays.
        let _ = tokio::fs::remove_file(registry.join(SOCKET)).await;
    }
}

struct Registrar {
    endpoint: String,
    refusals: mpsc::Sender<String>,
}

#[ozone_macros::boxed_async]
impl Registration for Registrar {
    async fn get_info(&self, _: Request<Empty>) -> Reply<PluginInfo> {
        Ok(Response::new(PluginInfo {
            kind: "CSIPlugin".to_owned(),
            name: DRIVER.to_owned(),
            endpoint: self.endpoint.clone(),
            supported_versions: vec!["1.0.0".to_owned()],
        }))
    }

    async fn notify_registration_status(&self, call: Request<RegistrationStatus>) -> Reply<Empty> {
        let status = call.into_inner();
        if status.plugin_registered {
            tracing::info!("the kubelet has registered the node plugin");
        } else {
            // One reason is enough.
            let _ = self.refusals.try_send(status.error);
        }
        Ok(Response::new(Empty {}))
    }
}

#[cfg(test)]
mod tests {
    use tonic::codegen::http::uri::Authority;

    use super::*;

    #[test]
    fn the_encoded_path_of_the_socket_is_a_valid_authority() {
        let path = format!("/var/lib/kubelet/plugins_registry/{SOCKET}");
        path.replace('/', "%2F").parse::<Authority>().unwrap();
    }
}
