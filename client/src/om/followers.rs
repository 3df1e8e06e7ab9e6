//! Follower reads: lookups and listings go to all OMs in turn. After any failure, the read goes to the leader.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ozone_common::rng::Rng;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{OmRequest, OmResponse, Status};
use parking_lot::Mutex;

use super::{AttemptError, Generation, Shared};

/// How long a read waits for one OM.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// How long an OM gets no reads after it was unreachable or too far behind.
const EXCLUDE_TIME: Duration = Duration::from_secs(5);

/// The rotation of reads over the OMs.
#[derive(Debug)]
pub(super) struct Followers {
    turn: AtomicUsize,
    /// By address: the monotonic time until which it is skipped.
    excluded: Mutex<HashMap<String, Duration>>,
}

impl Followers {
    /// Starts at a random OM, so that clients with a single read spread too.
    pub(super) fn new(rng: &dyn Rng) -> Self {
        Self {
            turn: AtomicUsize::new(rng.below(1 << 16) as usize),
            excluded: Mutex::default(),
        }
    }
}

impl Shared {
    /// Sends a read to the next OM in turn. Returns `None` if the request has to go to the leader.
    pub(super) async fn read_from_any(
        &self,
        request: &OmRequest,
        pin: Option<Generation>,
    ) -> Option<Box<OmResponse>> {
        let followers = self.followers.as_ref()?;
        request
            .body
            .as_ref()
            .filter(|body| Body::is_follower_read(body))?;
        let servers = self.failover.servers();
        let server = &servers[followers.turn.fetch_add(1, Ordering::Relaxed) % servers.len()];
        let excluded_until = followers.excluded.lock().get(server).copied();
        if *server == self.failover.leader() || excluded_until > Some(self.clock.monotonic()) {
            return None;
        }
        let mut request = Box::new(request.clone());
        request.context.as_mut()?.follower_read = Some(true);
        let attempt = tokio::select! {
            attempt = self.attempt(server.clone(), request, pin) => Some(attempt),
            () = self.failover.suspected(server) => None,
            () = self.clock.sleep(READ_TIMEOUT) => None,
        };
        match attempt {
            // Such an error may be the follower's own.
            Some(Ok(response))
                if matches!(
                    response.status(),
                    Status::InternalError | Status::KeyAllocationError
                ) => {}
            Some(Ok(response)) => return Some(response),
            Some(Err(AttemptError::Deferred(response)))
                if matches!(response.status(), Status::NotLeader | Status::Busy) =>
            {
                return None;
            }
            Some(Err(_)) | None => {}
        }
        let until = self.clock.monotonic() + EXCLUDE_TIME;
        followers.excluded.lock().insert(server.clone(), until);
        None
    }
}
