//! The quota that the OM has set aside for an upload (docs/guide/quotas.md).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::om::{KeyArgs, ReserveUploadRequest};

use super::{Objects, call};
use crate::{ClientError, Result, Session};

const RETRY_PAUSE: Duration = Duration::from_secs(1);

static NEXT_UPLOAD: AtomicU64 = AtomicU64::new(1);

/// Returns the quota when it is dropped. The OM also ends it with its session.
#[derive(Debug)]
pub(super) struct Reservation {
    objects: Objects,
    session: Arc<Session>,
    /// The key, the session and the number of the upload.
    args: KeyArgs,
    /// The size up to which the key fits, if the OM has granted one.
    room: Option<u64>,
    /// Whether the OM may hold a reservation.
    is_held: bool,
}

impl Reservation {
    pub(super) fn new(objects: &Objects, session: Arc<Session>, key: &KeyArgs) -> Self {
        let args = KeyArgs {
            session: Some(session.id()),
            upload: Some(NEXT_UPLOAD.fetch_add(1, Ordering::Relaxed)),
            ..key.clone()
        };
        Self {
            objects: objects.clone(),
            session,
            args,
            room: None,
            is_held: false,
        }
    }

    pub(super) fn is_alive(&self) -> bool {
        self.session.check().is_ok()
    }

    /// Makes the next [`cover`](Self::cover) ask the OM, which frees the surplus of a smaller key.
    pub(super) fn reassess(&mut self) {
        self.room = None;
    }

    /// Extends the reservation to a key of `size` bytes. Returns false if the bucket has no quota. After a failure, the
    /// reservation stays as it was.
    pub(super) async fn cover(&mut self, size: u64) -> Result<bool> {
        if self.room.is_some_and(|room| size <= room) {
            return Ok(true);
        }
        let key_args = KeyArgs {
            data_size: Some(size),
            ..self.args.clone()
        };
        // Without a reply, the OM may have granted the request.
        let was_held = std::mem::replace(&mut self.is_held, true);
        match request(&self.objects, key_args).await {
            Ok(room) => (self.room, self.is_held) = (room, room.is_some()),
            Err(error) => {
                match error {
                    ClientError::SessionExpired => self.session.probe().await,
                    ClientError::Om { .. } => self.is_held = was_held,
                    _ => {}
                }
                return Err(error);
            }
        }
        Ok(self.room.is_some())
    }

    /// Returns the quota, and waits for one attempt at that.
    pub(super) async fn release(mut self) {
        self.is_held = self.is_held && request(&self.objects, self.args.clone()).await.is_err();
    }

    /// Lets the PutKey of `key` pay with this reservation.
    pub(super) fn attach(&self, key: &mut KeyArgs) {
        if self.is_alive() && key.session.is_none_or(|it| it == self.session.id()) {
            (key.session, key.upload) = (self.args.session, self.args.upload);
        }
    }

    /// Records that a PutKey with the number `upload` has succeeded.
    pub(super) fn redeemed_by(mut self, upload: Option<u64>) {
        self.is_held &= upload != self.args.upload;
    }
}

async fn request(objects: &Objects, key_args: KeyArgs) -> Result<Option<u64>> {
    let request = ReserveUploadRequest { key_args };
    Ok(call!(objects, ReserveUpload, ReserveUpload, request)?.room)
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let runtime = tokio::runtime::Handle::try_current();
        let Some(runtime) = runtime.ok().filter(|_| self.is_held && self.is_alive()) else {
            return;
        };
        let (objects, key_args) = (self.objects.clone(), std::mem::take(&mut self.args));
        let session = self.session.clone();
        runtime.spawn(async move {
            // A session survives an outage of all OMs, and its reservations with it.
            while let Err(error) = request(&objects, key_args.clone()).await {
                tracing::debug!(%error, "cannot return the quota of an upload");
                if error.om_status().is_some() || session.check().is_err() {
                    break;
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        });
    }
}
