//! Group commit of deletions. A user has one request in flight for each bucket, and the keys that arrive meanwhile form
//! the next one. They share one command, and thus one write of the OM's log.

use std::collections::HashMap;
use std::net::IpAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures::FutureExt;
use ozone_client::objects::KeyName;
use ozone_client::wire::om::Status;
use ozone_client::{Claims, ClientError, Objects};
use ozone_telemetry::request;
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// Most keys in one command, which delays all others while it is applied.
pub(crate) const BATCH_KEYS: usize = 250;

/// With the id of the delete marker that was added or removed.
type Outcome = Result<Option<String>, ClientError>;

/// The waiting deletions. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Deletions(Arc<Mutex<HashMap<Scope, Vec<Deletion>>>>);

/// Deletions of one scope may share a command. It is in the map while a task sends them.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Scope {
    caller: (String, Option<IpAddr>, Claims),
    volume: String,
    bucket: String,
}

struct Deletion {
    key: String,
    request_id: Option<String>,
    /// Dropped if the key must be sent alone.
    reply: oneshot::Sender<Outcome>,
}

impl Deletions {
    /// Deletes a key as the caller of `objects`, and returns when that is durable. A missing key may be reported.
    pub(crate) async fn delete(&self, objects: &Objects, name: KeyName<'_>) -> Outcome {
        let scope = Scope {
            caller: objects.identity(),
            volume: name.volume.to_owned(),
            bucket: name.bucket.to_owned(),
        };
        let (reply, outcome) = oneshot::channel();
        let start_sender = |scope: &Scope| {
            tokio::spawn(self.clone().send(objects.clone(), scope.clone()));
            Vec::new()
        };
        let key = name.key.to_owned();
        self.0
            .lock()
            .entry(scope)
            .or_insert_with_key(start_sender)
            .push(Deletion {
                key,
                request_id: request::current_id(),
                reply,
            });
        match outcome.await {
            Ok(outcome) => outcome,
            Err(_) => objects.delete_with_marker(name, None).await,
        }
    }

    /// Sends the deletions of `scope` until none is left.
    async fn send(self, objects: Objects, scope: Scope) {
        while let Some(batch) = self.take(&scope) {
            // A refused batch is repeated key by key, so each refusal is audited under its own request.
            let id = batch.first().and_then(|first| first.request_id.clone());
            let (keys, replies): (_, Vec<_>) = batch.into_iter().map(|d| (d.key, d.reply)).unzip();
            let outcome = objects.delete_objects(&scope.volume, &scope.bucket, keys);
            let outcome = request::proceed(("s3", "s3"), id.as_deref(), outcome);
            // A panic must not leave the scope without a sender.
            let Ok(outcome) = AssertUnwindSafe(outcome).catch_unwind().await else {
                continue;
            };
            if replies.len() > 1 && outcome.as_ref().is_err_and(may_concern_one_key) {
                continue;
            }
            for (at, reply) in replies.into_iter().enumerate() {
                let marker = outcome
                    .as_ref()
                    .map(|markers| markers.get(at).cloned().flatten());
                // The client may have disconnected.
                let _ = reply.send(marker.map_err(Clone::clone));
            }
        }
    }

    /// Returns the next batch, or removes the scope. Skips the deletions of clients that have disconnected.
    fn take(&self, scope: &Scope) -> Option<Vec<Deletion>> {
        let mut scopes = self.0.lock();
        let waiting = scopes.get_mut(scope)?;
        waiting.retain(|deletion| !deletion.reply.is_closed());
        if waiting.is_empty() {
            scopes.remove(scope);
            return None;
        }
        Some(waiting.drain(..waiting.len().min(BATCH_KEYS)).collect())
    }
}

fn may_concern_one_key(error: &ClientError) -> bool {
    let status = error.om_status();
    status.is_some_and(|status| !matches!(status, Status::VolumeNotFound | Status::BucketNotFound))
}
