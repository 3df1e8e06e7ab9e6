//! The short-circuit socket: passes descriptors of block files to clients on this host over a Unix socket.
//!
//! The client only reads them, and verifies the checksums. The socket is only an optimization: all data is also
//! accessible through gRPC.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_disk::DiskFile;
use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::local::{LocalReply, LocalRequest, local_request::Body};
use ozone_rpc::local::{LocalListener, LocalStream};
use tokio_util::sync::CancellationToken;

use crate::container::on_container;
use crate::error::{OpError, OpResult};
use crate::storage::Storage;
use crate::tokens::{Access, Tokens};
use crate::volume::Lane;

/// Delay after a failed bind or accept.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The listener. Each connection has a clone.
#[derive(Clone)]
pub(crate) struct ShortCircuitService {
    storage: Arc<Storage>,
    tokens: Arc<Tokens>,
    clock: Arc<dyn Clock>,
    shutdown: CancellationToken,
}

impl ShortCircuitService {
    pub(crate) fn new(
        storage: Arc<Storage>,
        tokens: Arc<Tokens>,
        clock: Arc<dyn Clock>,
        shutdown: CancellationToken,
    ) -> Self {
        Self {
            storage,
            tokens,
            clock,
            shutdown,
        }
    }

    /// Accepts clients until shutdown.
    pub(crate) async fn serve(self) {
        let Some(listener) = self.bind().await else {
            return;
        };
        loop {
            let accepted = tokio::select! {
                () = self.shutdown.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok(stream) => {
                    tokio::spawn(self.clone().serve_client(stream));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a short-circuit connection");
                    self.clock.sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Binds the socket, with retries because the previous datanode process may still hold the name. Returns `None` at
    /// shutdown.
    async fn bind(&self) -> Option<LocalListener> {
        let name = self.storage.datanode().to_string();
        let mut warned = false;
        loop {
            match LocalListener::bind(&name) {
                Ok(listener) => return Some(listener),
                Err(error) if !std::mem::replace(&mut warned, true) => {
                    tracing::warn!(%error, "cannot bind the short-circuit socket, retrying: local clients use the network until then");
                }
                Err(_) => {}
            }
            tokio::select! {
                () = self.shutdown.cancelled() => return None,
                () = self.clock.sleep(RETRY_DELAY) => {}
            }
        }
    }

    async fn serve_client(self, mut stream: LocalStream) {
        let served = self.serve_requests(&mut stream);
        if let Some(Err(error)) = self.shutdown.run_until_cancelled(served).await {
            tracing::debug!(%error, "short-circuit connection closed after an error");
        }
    }

    async fn serve_requests(&self, stream: &mut LocalStream) -> io::Result<()> {
        stream.check_peer()?;
        while let Some(request) = stream.receive().await? {
            let opened = self.open(&request).await;
            let error = opened.as_ref().err().map(ToString::to_string);
            let reply = LocalReply {
                success: error.is_none(),
                error: error.unwrap_or_default(),
            };
            let descriptor = opened.as_ref().ok().and_then(|file| file.descriptor());
            stream.reply(&reply, descriptor).await?;
        }
        Ok(())
    }

    async fn open(&self, request: &LocalRequest) -> OpResult<Arc<dyn DiskFile>> {
        if !matches!(request.body, Some(Body::OpenForRead(_))) {
            let text = "this socket only opens block files for verified reads: use gRPC";
            return Err(OpError::new(Code::UnsupportedRequest, text));
        }
        let (id, local) = (request.container, request.local);
        self.tokens
            .check_block(Some(&request.token), id, local, Access::Read)?;
        let container = self.storage.containers().get(id)?;
        on_container(&container, Lane::Read, move |c| c.share_for_read(local)).await
    }
}
