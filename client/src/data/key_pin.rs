//! Keeps a key open at the OM during a long download. If the key is replaced or deleted, it becomes an orphan, whose
//! data stays and whose extent map can be fetched again. If a mount edits it in an object store, a copy does.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ozone_model::prefixes::download_id;
use ozone_proto::namespace::{GetExtentsRequest, GetExtentsResponse, Inode};
use ozone_telemetry::request::carry;
use tokio::sync::oneshot;

use crate::namespace::Namespace;
use crate::{OwnSession, own_session};

/// A key of up to this many bytes is read in one piece.
const MAX_UNPINNED_SIZE: u64 = 1 << 20;
/// A shorter download costs no further request: the grace period of freed blocks covers it.
const DELAY: Duration = Duration::from_millis(250);

/// Closes the key when it is dropped.
#[derive(Debug)]
pub(super) struct KeyPin {
    /// The session that has the key open, or 0.
    session: Arc<AtomicU64>,
    /// The id of that copy.
    copy: Option<u64>,
    _reading: oneshot::Sender<()>,
}

impl KeyPin {
    /// Opens the key in the background. Returns `None` for a small key and for one in a snapshot.
    pub(super) fn start(own: &OwnSession, namespace: &Namespace, inode: &Inode) -> Option<Self> {
        let location = inode.r#ref.as_ref()?;
        if inode.row.as_ref()?.size <= MAX_UNPINNED_SIZE || location.dir?.snapshot != 0 {
            return None;
        }
        let (own, namespace, location) = (own.clone(), namespace.clone(), location.clone());
        let (reading, mut ended) = oneshot::channel::<()>();
        let holder = Arc::new(AtomicU64::new(0));
        let copy = location
            .dir?
            .is_object_store()
            .then_some(download_id(inode.row.as_ref()?));
        let pin = Self {
            copy,
            session: holder.clone(),
            _reading: reading,
        };
        tokio::spawn(carry(async move {
            if tokio::time::timeout(DELAY, &mut ended).await.is_ok() {
                return;
            }
            let Ok(session) = Box::pin(own_session(&own, &namespace)).await else {
                return;
            };
            let object = location.object_id;
            session.add_reader(object).await;
            holder.store(session.id(), Ordering::Release);
            if let Some(copy) = copy {
                session.add_reader(copy).await;
            }
            let (opened, reported) = tokio::join!(
                namespace.open(location, session.id(), false),
                namespace.report_opens(session.id(), copy.as_slice())
            );
            if let Err(error) = opened.and(reported) {
                tracing::debug!(object, %error, "cannot keep a key open for its download");
            }
            // The sender is only ever dropped.
            let _ = ended.await;
            for id in copy.into_iter().chain([object]) {
                session.remove_reader(id).await;
            }
        }));
        Some(pin)
    }

    /// Repeats `request` for the copy that a mount's edit has left, if there is one.
    pub(super) async fn map_of_copy(
        &self,
        namespace: &Namespace,
        mut request: GetExtentsRequest,
    ) -> Option<GetExtentsResponse> {
        request.r#ref.as_mut()?.object_id = self.copy?;
        self.as_holder(namespace).extents(request).await.ok()
    }

    /// Returns `namespace` for the session that has the key open. With ACLs, no other may read an orphan.
    pub(super) fn as_holder(&self, namespace: &Namespace) -> Namespace {
        namespace.for_session(self.session.clone())
    }
}
