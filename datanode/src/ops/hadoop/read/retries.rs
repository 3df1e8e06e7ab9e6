//! Keeps the client's retries to the places where they are correct.
//!
//! If all datanodes fail a read, the client fetches a new token and repeats it. Within a chunk it then silently drops the
//! bytes that the call had already taken from its buffer (`tests/upstream/ozone-client-read-retry.sh`).

use ozone_common::cache::Cache;
use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::virtual_block::VirtualBlock;
use ozone_rpc::channel::Channels;
use sha2::{Digest, Sha256};

use crate::error::{OpError, OpResult};
use crate::ops::Call;

const CACHE_BYTES: usize = 2 << 20;

/// Sets of tokens, by their digests.
pub(super) struct Retries {
    /// Refreshed tokens that were first used at a safe place.
    allowed: Cache<Vec<u8>, ()>,
    /// Tokens that have been refused because of a paused datanode.
    redirected: Cache<Vec<u8>, ()>,
}

impl Retries {
    pub(super) fn new() -> Self {
        Self {
            allowed: Cache::new(CACHE_BYTES),
            redirected: Cache::new(CACHE_BYTES),
        }
    }

    /// Records a request for which the client has no buffered bytes.
    pub(super) fn allow(&self, call: &Call, block: &VirtualBlock) {
        if is_refreshed(block) {
            self.allowed.insert(digest(call), (), 0);
        }
    }

    /// Refuses a read within a chunk if it may be a retry.
    pub(super) fn check(&self, call: &Call, block: &VirtualBlock) -> OpResult<()> {
        if !is_refreshed(block) || self.allowed.get(&digest(call)).is_some() {
            return Ok(());
        }
        Err(refusal("a read of the file has failed, and the client could skip bytes in a retry: open it again".to_owned()))
    }

    /// Refuses a token once if its first datanode is paused, so that the client fetches a new location. Otherwise it
    /// would wait for that datanode in each read. Only for the start of a chunk.
    pub(super) async fn avoid_paused_datanode(
        &self,
        call: &Call,
        block: &VirtualBlock,
        channels: &Channels,
    ) -> OpResult<()> {
        let first = &block.first_datanode;
        if call.is_for_another_datanode()
            && let Ok(liveness) = channels.liveness(first)
            && !liveness.responds().await
            && liveness.is_unresponsive()
            && self.redirected.get(&digest(call)).is_none()
        {
            self.redirected.insert(digest(call), (), 0);
            return Err(refusal(format!(
                "datanode {first} does not respond: fetch the block's location again"
            )));
        }
        Ok(())
    }
}

fn is_refreshed(block: &VirtualBlock) -> bool {
    block.first_datanode.is_empty()
}

fn digest(call: &Call) -> Vec<u8> {
    Sha256::digest(call.token.as_deref().unwrap_or_default()).to_vec()
}

/// After any other result the client tries all datanodes again before it calls the OM.
fn refusal(text: String) -> OpError {
    OpError::new(Code::BlockTokenVerificationFailed, text)
}
