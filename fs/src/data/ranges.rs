//! Asks the OM for the right to buffer a write (docs/design/caching.md).

use std::sync::Arc;
use std::time::Duration;

use ozone_client::ClientError;
use ozone_client::model::grants::{ALL_BYTES, bytes_of};
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;

use crate::cache::inode::Inode;
use crate::cache::leases::Leases;
use crate::cache::write_buffer::request::Write;
use crate::errno::{FsError, Result};
use crate::session::requests::Requests;
use crate::session::sessions::Sessions;
use crate::wire::WriteMode;
use crate::write_back::quotas::{Quotas, write_cost};
use crate::write_back::write_delegation::{WriteDelegations, bytes_for};

/// Most requests for one write. Another mount may win the range, or the end of the file may have moved.
const ATTEMPTS: u32 = 2;
/// Pacing of the further requests for an append in several parts, which cannot do without.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Gets the delegations of byte ranges.
pub(crate) struct RangeDelegations {
    leases: Arc<Leases>,
    sessions: Arc<Sessions>,
    requests: Arc<Requests>,
    quotas: Arc<Quotas>,
    delegations: Arc<WriteDelegations>,
    clock: Arc<dyn Clock>,
}

#[boxed_async]
impl RangeDelegations {
    pub(crate) fn new(
        leases: &Arc<Leases>,
        sessions: &Arc<Sessions>,
        requests: &Arc<Requests>,
        quotas: &Arc<Quotas>,
        delegations: &Arc<WriteDelegations>,
        clock: &Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            leases: leases.clone(),
            sessions: sessions.clone(),
            requests: requests.clone(),
            quotas: quotas.clone(),
            delegations: delegations.clone(),
            clock: clock.clone(),
        })
    }

    /// Asks for the bytes of a write, which has had `attempts` before. Returns false if the write must be committed at
    /// once instead. The caller holds `FileData::unadmitted`.
    pub(super) async fn acquire(&self, inode: &Inode, write: Write, attempts: u32) -> Result<bool> {
        let delegation = &inode.data().delegation;
        // Near a quota and across a takeover, the parts are committed under the delegation.
        if write.append && delegation.lock().is_appending(self.clock.monotonic()) {
            return Ok(false);
        }
        if write.mode() == WriteMode::AppendPart {
            if attempts >= ATTEMPTS {
                self.clock.sleep(RETRY_DELAY).await;
            }
        } else if attempts >= ATTEMPTS
            || !self.leases.alive()
            || !self
                .quotas
                .can_spend(inode.quota_account(), write_cost(inode, write.length))
        {
            return Ok(false);
        }
        let (bytes, issued) = (bytes_for(inode, write), inode.request_epoch());
        let call = |location| self.sessions.namespace().delegate_range(location, &bytes);
        let reply = match self.requests.call_with_location(inode, call).await {
            Ok(reply) => reply,
            Err(FsError::Client(ClientError::SessionExpired)) => {
                self.sessions.probe().await;
                return self.sessions.ensure_open().await.map(|_| true);
            }
            Err(error) if error.is_transient() => return Err(error),
            // The commit reports it.
            Err(_) => return Ok(false),
        };
        let Some(found) = reply.inode else {
            return Ok(false);
        };
        inode.update_from_read(found, issued);
        if let Some(granted) = reply.granted.map(bytes_of) {
            if granted != ALL_BYTES {
                inode.note_shared_write();
            }
            self.delegations.accept_range(inode, issued, granted, write);
        }
        Ok(true)
    }
}
