//! The short-circuit socket: passes descriptors of block files to clients on this host over a Unix socket.
//!
//! The client only reads them, and verifies the checksums. The socket is only an optimization: all data is also
//! accessible through gRPC.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::disk::DiskFile;
use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::local::{LocalReply, LocalRequest, local_request::Body};
use ozone_rpc::local::{LocalListener, LocalStream};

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
    loop {
        let accepted = tokio::select! {
            () = node.shutdown.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok(stream) => {
                tokio::spawn(serve_client(node.clone(), stream));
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

async fn serve_client(node: Arc<Node>, mut stream: LocalStream) {
    let served = serve_requests(&node, &mut stream);
    if let Some(Err(error)) = node.shutdown.run_until_cancelled(served).await {
        tracing::debug!(%error, "short-circuit connection closed after an error");
    }
}

async fn serve_requests(node: &Node, stream: &mut LocalStream) -> io::Result<()> {
    stream.check_peer()?;
    while let Some(request) = stream.receive().await? {
        let opened = open(node, &request).await;
        let mut reply = LocalReply::default();
        match &opened {
            Ok(_) => reply.success = true,
            Err(error) => reply.error = error.to_string(),
        }
        let descriptor = opened.as_ref().ok().and_then(|file| file.descriptor());
        stream.reply(&reply, descriptor).await?;
    }
    Ok(())
}

async fn open(node: &Node, request: &LocalRequest) -> OpResult<Arc<dyn DiskFile>> {
    // A client of 0.4.0 also asks for files to write or to map. After a refusal it uses the network.
    if !matches!(request.body, Some(Body::OpenForRead(_))) {
        let text = "this socket only opens block files for verified reads: use gRPC";
        return Err(OpError::new(Code::UnsupportedRequest, text));
    }
    let (id, local) = (request.container, request.local);
    node.tokens
        .check_block(Some(&request.token), id, local, Access::Read)?;
    let container = node.containers.get(id)?;
    on_container(&container, Lane::Read, move |c| c.share_for_read(local)).await
}
