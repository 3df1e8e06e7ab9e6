//! Lets one process continue the calls of another that has died (docs/design/caching.md).
//!
//! Suppose that a mount's server sends a rename as call 7, and dies. Its successor sends an empty batch as call 7. If the OM
//! has applied the rename, the retry cache returns its reply. Otherwise the batch takes the id, and a late rename has no effect.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use ozone_common::ids::{CallId, ClientId};
use ozone_proto::namespace::BatchRequest;
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_rpc::call::Call;

use super::OmClient;
use crate::Result;

/// Is called before a request is sent, in the task that sends it.
pub type CallWatcher = fn(&Request, &PendingCall);

/// A call to the OM. The retry cache keeps its reply while a clone of this exists.
#[derive(Debug, Clone)]
pub struct PendingCall(Arc<Call>);

impl PendingCall {
    /// Returns the id that all attempts carry.
    pub fn id(&self) -> CallId {
        self.0.id()
    }
}

impl OmClient {
    pub(super) fn begin(&self, body: &Request) -> Arc<Call> {
        let call = PendingCall(Arc::new(self.shared.calls.begin()));
        if let Some(watcher) = self.shared.watcher.get() {
            watcher(body, &call);
        }
        call.0
    }

    pub(crate) fn watch_calls(&self, watcher: CallWatcher) {
        self.shared.watcher.get_or_init(|| watcher);
    }

    pub(crate) fn identity(&self) -> ClientId {
        self.shared.calls.client()
    }

    pub(crate) fn succeed(&self, client: ClientId, first_call: u64) {
        self.shared.calls.succeed(client, first_call);
    }

    pub(crate) async fn settle(&self, id: CallId) -> Result<Option<Response>> {
        let call = self.shared.calls.repeat(id);
        let request = self.request(&call, Box::new(Request::Batch(BatchRequest::default())));
        super::outcome(self.send(&call, &request, &AtomicU32::new(0)).await?)
    }
}
