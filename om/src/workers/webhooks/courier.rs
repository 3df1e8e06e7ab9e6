//! Sends the events of one bucket to one webhook, a batch at a time.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ozone_common::backoff::Backoff;
use ozone_om_schema::{DeliveryKey, WebhookKey};
use ozone_proto::om::Standing;
use ozone_proto::webhook::{Author, Cursor, WebhookRow};
use ozone_security::digest;
use ozone_security::identity::SUPERUSER;
use ozone_security::webhook::Receiver;
use ozone_telemetry::metric;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, Semaphore};

use super::batch::{Batch, Message, Place, Selection};
use crate::error::{OmError, Result};
use crate::ops::identity::{current_administrators, current_person};
use crate::ops::journal;
use crate::request::authorize::check_enabled;
use crate::request::runner::Runner;
use crate::state::principal::Principal;
use crate::state::{self, webhooks};
use crate::tables;

/// Maximum number of the buckets that send to one webhook at a time. Only they hold a batch in memory.
const MAX_BATCHES: usize = 4;
/// The requests of one batch that run at a time. All events of a key use the same lane.
const LANES: u64 = 8;
/// Pacing: the pauses after failures.
const FIRST_BACKOFF: Duration = Duration::from_millis(200);
const MAX_BACKOFF: Duration = Duration::from_secs(10);

/// Why an attempt has failed.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("{}", .0.message())]
    Om(#[from] OmError),
    #[error(transparent)]
    Receiver(#[from] std::io::Error),
}

/// The connections and the limits that the couriers of one webhook share.
pub(super) struct Outlet {
    name: String,
    pub(super) row: WebhookRow,
    receiver: OnceCell<Receiver>,
    turns: Semaphore,
}

impl Outlet {
    pub(super) fn new(name: String, row: WebhookRow) -> Self {
        Self {
            name,
            row,
            receiver: OnceCell::new(),
            turns: Semaphore::new(MAX_BATCHES),
        }
    }

    async fn receiver(&self, runner: &Runner) -> Result<&Receiver, Failure> {
        let open = async {
            let mut webhook = self.row.webhook.clone().unwrap_or_default();
            runner.leader.secrets.decrypt(&mut webhook.token).await?;
            Ok::<_, Failure>(Receiver::new(&webhook).await?)
        };
        self.receiver.get_or_try_init(|| open).await
    }
}

pub(super) struct Courier {
    runner: Arc<Runner>,
    outlet: Arc<Outlet>,
    key: DeliveryKey,
    delivery_id: u64,
    reached: Arc<Mutex<Cursor>>,
    place: Place,
    /// The digests of the messages after `place` that the receiver has accepted. A retry leaves them out.
    accepted: Mutex<HashSet<Vec<u8>>>,
}

impl Courier {
    /// Continues at the cursor in `reached`, and advances it.
    pub(super) fn new(
        runner: Arc<Runner>,
        outlet: Arc<Outlet>,
        (key, delivery_id): (DeliveryKey, u64),
        reached: Arc<Mutex<Cursor>>,
    ) -> Self {
        let place = Place::after(reached.lock().position.unwrap_or_default());
        Self {
            runner,
            outlet,
            key,
            delivery_id,
            reached,
            place,
            accepted: Mutex::default(),
        }
    }

    /// Runs until it is dropped.
    pub(super) async fn run(mut self) {
        let leader = self.runner.leader.clone();
        let mut backoff = Backoff::new(FIRST_BACKOFF, MAX_BACKOFF);
        loop {
            let Err(failure) = Box::pin(self.advance()).await else {
                backoff.reset();
                continue;
            };
            metrics::counter!(metric::OM_WEBHOOK_FAILURES, "webhook" => self.outlet.name.clone())
                .increment(1);
            if leader
                .delivery_errors
                .insert(self.key, failure.to_string())
                .is_none()
            {
                let (webhook, bucket) = (&self.outlet.name, self.key.bucket.0);
                tracing::warn!(webhook, bucket, %failure, "cannot deliver events: will retry; see `ozone webhook list`");
            }
            leader.clock.sleep(backoff.next_delay()).await;
        }
    }

    /// Sends the next batch. At the end of the journal, then waits for a further entry.
    async fn advance(&mut self) -> Result<(), Failure> {
        let (leader, outlet) = (self.runner.leader.clone(), self.outlet.clone());
        let turn = outlet.turns.acquire().await;
        // Each attempt reads again, so that it obeys the present rules and rights.
        let Some(Batch {
            gap,
            messages,
            next,
            is_at_end,
        }) = self.read().await?
        else {
            drop(turn);
            // Unless only the author has changed, the dispatcher soon stops this task.
            leader.clock.sleep(FIRST_BACKOFF).await;
            return Ok(());
        };
        if let Some(notice) = &gap {
            self.send(std::slice::from_ref(notice)).await?;
        }
        self.send(&messages).await?;
        drop((turn, messages));
        self.reach(next, gap.is_some());
        if is_at_end {
            journal::changed(&leader, self.key.bucket, self.place.position).await?;
        }
        Ok(())
    }

    fn reach(&mut self, place: Place, has_gap: bool) {
        let (leader, mut cursor) = (&self.runner.leader, self.reached.lock());
        cursor.position = Some(place.position);
        if has_gap {
            cursor.gaps += 1;
            cursor.last_gap_ms = leader.clock.wall_ms().cast_signed();
            metrics::counter!(metric::OM_WEBHOOK_GAPS, "webhook" => self.outlet.name.clone())
                .increment(1);
        }
        (self.place, self.accepted) = (place, Mutex::default());
        leader.delivery_errors.remove(&self.key);
    }

    /// Returns `None` if the delivery or its webhook has changed meanwhile.
    async fn read(&self) -> Result<Option<Batch>> {
        let (leader, key, outlet) = (&self.runner.leader, self.key, self.outlet.clone());
        let found = leader.read_cached(move |rows| {
            let is_current = tables::WEBHOOK
                .get(rows, &WebhookKey::new(&outlet.name))?
                .is_some_and(|it| it == outlet.row);
            let delivery = tables::DELIVERY.get(rows, &key)?.filter(|_| is_current);
            Ok((delivery, state::journal::end(rows, key.bucket)?))
        });
        // Entries after `end` wait for the next batch: the author may lose its rights before they are written.
        let (delivery, end) = found.await?;
        let Some(delivery) = delivery.filter(|it| it.id == self.delivery_id) else {
            return Ok(None);
        };
        let author = delivery.author.clone().unwrap_or_default();
        webhooks::check_user(&self.outlet.name, &self.outlet.row, &author.user)?;
        let principal = self.principal_of(author).await?;
        let (name, place, now_ms) = (
            self.outlet.name.clone(),
            self.place.clone(),
            leader.clock.wall_ms(),
        );
        let read = leader.read(move |store| {
            let rows = &store.view();
            // The rules in this view must be those of that author.
            let now = tables::DELIVERY.get(rows, &key)?;
            if now.is_none_or(|it| it.id != delivery.id || it.author != delivery.author) {
                return Ok(None);
            }
            let selection = Selection::find(rows, &name, &key, &delivery)?;
            selection
                .read(rows, principal.as_ref(), (place, end), now_ms)
                .map(Some)
        });
        read.await
    }

    /// Returns the author with its present rights, or `None` if nothing restricts it.
    async fn principal_of(&self, author: Author) -> Result<Option<Principal>> {
        let (runner, leader) = (&*self.runner, &*self.runner.leader);
        let (is_root, is_narrowed) = (author.user == SUPERUSER, author.session_policy.is_some());
        if !is_root {
            check_enabled(&author.user, leader).await?;
        }
        if !is_narrowed && (is_root || !leader.enforces_acls()) {
            return Ok(None);
        }
        let person = Box::pin(current_person(&author.user, leader, runner)).await?;
        let admins = Box::pin(current_administrators(leader, runner)).await?;
        let standing = admins.standing_of(&person, leader.enforces_acls());
        person.check(standing)?;
        let mut principal = Principal::of_person(&person, standing, leader.clock.wall_ns());
        principal.identity.address = author.address.parse().ok();
        principal.session_policy = author.session_policy;
        principal.facts = author.facts.or(principal.facts.take());
        Ok((is_narrowed || standing != Standing::Exempt).then_some(principal))
    }

    /// Sends a message only after the receiver has accepted the earlier ones of its key.
    async fn send(&self, messages: &[Message]) -> Result<(), Failure> {
        if messages.is_empty() {
            return Ok(());
        }
        let receiver = self.outlet.receiver(&self.runner).await?;
        let lanes = (0..LANES).map(|lane| self.send_lane(receiver, messages, lane));
        for outcome in join_all(lanes).await {
            outcome?;
        }
        Ok(())
    }

    async fn send_lane(
        &self,
        receiver: &Receiver,
        messages: &[Message],
        lane: u64,
    ) -> Result<(), Failure> {
        for message in messages {
            if lane_of(&message.key) != lane {
                continue;
            }
            let id = digest(&message.body);
            if !self.accepted.lock().contains(&id) {
                receiver.post(message.body.clone()).await?;
                self.accepted.lock().insert(id);
                metrics::counter!(metric::OM_WEBHOOK_EVENTS, "webhook" => self.outlet.name.clone())
                    .increment(1);
            }
        }
        Ok(())
    }
}

fn lane_of(key: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish() % LANES
}
