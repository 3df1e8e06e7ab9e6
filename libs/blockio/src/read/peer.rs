//! Reads between datanodes, for repair. The caller has the checksums already, so the peer sends only the stored bytes.

use ozone_proto::scm::datanode_peer_service_client::DatanodePeerServiceClient;
use ozone_proto::scm::{FetchBlockRequest, FetchBlockResponse};
use ozone_rpc::MAX_MESSAGE;
use ozone_rpc::channel::DataConnection;
use tonic::{Request, Status};

use crate::error::{BlockError, Result};

/// Fetches a range of a block from the peer service at `address`. `request` must carry a peer token. The caller must
/// verify the length and the checksums of the result, and bound the wait.
pub async fn fetch_from_peer(
    connection: &DataConnection,
    address: &str,
    request: Request<FetchBlockRequest>,
) -> Result<FetchBlockResponse> {
    let peer = || format!("datanode {address}");
    let failed = |status: Status| BlockError::unavailable(peer(), status.to_string());
    let mut client =
        DatanodePeerServiceClient::new(connection.channel()).max_decoding_message_size(MAX_MESSAGE);
    let length = request.get_ref().length as usize;
    let mut parts = client
        .fetch_block(request)
        .await
        .map_err(failed)?
        .into_inner();
    let (mut data, mut dead) = (Vec::with_capacity(length), Vec::new());
    while let Some(part) = parts.message().await.map_err(failed)? {
        if data.len() + part.data.len() > length {
            return Err(BlockError::protocol(peer(), "more data than requested"));
        }
        data.extend_from_slice(&part.data);
        dead = part.dead;
    }
    Ok(FetchBlockResponse {
        data: data.into(),
        dead,
    })
}
