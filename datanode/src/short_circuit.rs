//! The short-circuit socket: passes descriptors of block files to clients on this host over a Unix socket.
//!
//! A client holds a shared file until it releases the file or disconnects. The socket is only an optimization: all data
//! is also accessible through gRPC.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ozone_common::disk::DiskFile;
use ozone_common::metric;
use ozone_proto::local::{LocalReply, LocalRequest, Share, local_request::Body};
use ozone_rpc::local::{LocalListener, LocalStream};

use crate::container::{Container, ShareError, ShareRequest};
use crate::error::{OpError, OpResult};
use crate::io::Lane;
use crate::node::{Node, on_container};
use crate::tokens::Access;

/// Delay after a failed bind or accept.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Accepts clients until shutdown.
pub(crate) async fn serve(node: Arc<Node>) {
    let Some(listener) = bind(&node).await else {
        return;
    };
    let clients = AtomicU64::new(0);
    loop {
        let accepted = tokio::select! {
            () = node.shutdown.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok(stream) => {
                let id = clients.fetch_add(1, Ordering::Relaxed);
                let client = Connection {
                    node: node.clone(),
                    id,
                    shared: Vec::new(),
                };
                tokio::spawn(client.run(stream));
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a short-circuit connection");
                node.clock.sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Binds the socket, with retries because the previous datanode process may still hold the name. Returns `None` at
/// shutdown.
async fn bind(node: &Node) -> Option<LocalListener> {
    let name = node.uuid.to_string();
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
            () = node.shutdown.cancelled() => return None,
            () = node.clock.sleep(RETRY_DELAY) => {}
        }
    }
}

struct Connection {
    node: Arc<Node>,
    id: u64,
    /// Container id and local id of each block shared with this client.
    shared: Vec<(i64, i64)>,
}

impl Connection {
    async fn run(mut self, mut stream: LocalStream) {
        let shutdown = self.node.shutdown.clone();
        let ended = tokio::select! {
            () = shutdown.cancelled() => Ok(()),
            ended = self.serve_requests(&mut stream) => ended,
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "short-circuit connection closed after an error");
        }
        for block in self.shared.clone() {
            self.release_share(block).await;
        }
    }

    async fn serve_requests(&mut self, stream: &mut LocalStream) -> io::Result<()> {
        stream.check_peer()?;
        while let Some(request) = stream.receive().await? {
            let result = self.execute(request).await;
            let (reply, file) = match result {
                Ok(file) => (done(), file),
                Err(failure) => (refused(&failure), None),
            };
            let descriptor = file.as_ref().and_then(|file| file.descriptor());
            stream.reply(&reply, descriptor).await?;
        }
        Ok(())
    }

    async fn execute(
        &mut self,
        request: LocalRequest,
    ) -> Result<Option<Arc<dyn DiskFile>>, ShareError> {
        let block = (request.container, request.local);
        match &request.body {
            Some(Body::Share(share)) => self.share(&request, share).await.map(Some),
            Some(Body::Detach(_)) => Ok(self.detach(block).await.map(|()| None)?),
            Some(Body::Release(_)) => {
                self.release_share(block).await;
                Ok(None)
            }
            Some(Body::OpenForRead(_)) => Ok(self.share_for_read(&request).await.map(Some)?),
            Some(Body::OpenForWrite(_)) => Ok(self.share_for_write(&request).await.map(Some)?),
            None => Err(OpError::malformed("the request has no body").into()),
        }
    }

    async fn share(
        &mut self,
        request: &LocalRequest,
        share: &Share,
    ) -> Result<Arc<dyn DiskFile>, ShareError> {
        let (container, local, id) = (request.container, request.local, self.id);
        let found = self.authorize(request, Access::Read)?;
        found.check_index(0)?;
        let share_request = ShareRequest {
            local,
            length: share.length,
            bcsid: share.bcsid,
            verified: share.verified,
        };
        let work = move |container: &Container| Ok(container.share(&share_request, id));
        let file = on_container(&found, Lane::Read, work).await??;
        self.shared.push((container, local));
        metrics::counter!(metric::DATANODE_SHARED_BLOCK_FILES).increment(1);
        Ok(file)
    }

    /// Checks that the request's token grants `access`, and returns the block's container.
    fn authorize(&self, request: &LocalRequest, access: Access) -> OpResult<Arc<Container>> {
        let (container, local) = (request.container, request.local);
        let token = Some(&*request.token);
        self.node
            .tokens
            .check_block(token, container, local, access)?;
        self.node.containers.get(container)
    }

    async fn share_for_read(&self, request: &LocalRequest) -> OpResult<Arc<dyn DiskFile>> {
        let local = request.local;
        let found = self.authorize(request, Access::Read)?;
        on_container(&found, Lane::Read, move |c| c.share_for_read(local)).await
    }

    async fn share_for_write(&self, request: &LocalRequest) -> OpResult<Arc<dyn DiskFile>> {
        let local = request.local;
        // The token's length limit is checked at commit.
        let found = self.authorize(request, Access::Write(0))?;
        found.check_index(0)?;
        on_container(&found, Lane::Write, move |c| c.share_for_write(local)).await
    }

    async fn detach(&mut self, (container, local): (i64, i64)) -> OpResult<()> {
        if !self.shared.contains(&(container, local)) {
            return Err(OpError::malformed(
                "the block is not shared with this client",
            ));
        }
        // A deleted container has no block left to move.
        if let Some(found) = self.node.containers.find(container) {
            let id = self.id;
            on_container(&found, Lane::Sync, move |c| c.detach(local, id)).await?;
        }
        self.shared.retain(|shared| *shared != (container, local));
        metrics::counter!(metric::DATANODE_DETACHED_BLOCK_FILES).increment(1);
        Ok(())
    }

    async fn release_share(&mut self, block: (i64, i64)) {
        if let Some(container) = self.node.containers.find(block.0) {
            let (local, id) = (block.1, self.id);
            let work = move |c: &Container| {
                c.release_share(local, id);
                Ok(())
            };
            if let Err(error) = on_container(&container, Lane::Read, work).await {
                tracing::debug!(container = block.0, local, %error, "cannot release a shared block file");
            }
        }
        self.shared.retain(|shared| *shared != block);
    }
}

fn done() -> LocalReply {
    LocalReply {
        success: true,
        ..LocalReply::default()
    }
}

fn refused(failure: &ShareError) -> LocalReply {
    LocalReply {
        success: false,
        error: failure.error.to_string(),
        unverified: failure.unverified,
    }
}
