//! Learns the outcomes of the last server's calls to the OM, and writes them into the ledger. A further crash may repeat any step.

use std::time::Duration;

use ozone_client::wire::om::Status;
use ozone_client::wire::om::om_response::Body as Response;
use ozone_client::{Client, ClientError};
use ozone_common::ids::CallId;

use crate::ledger::change::{BatchRecord, Effect};
use crate::ledger::{Kind, Ledger};
use crate::session::sessions::is_alive;
use crate::wire::{BatchResponse, Inode};
use crate::write_back_queue::record::PartRecord;

/// Pacing of the attempts while the OM is unavailable.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The record of a request stays for so many takeovers. Its reply may have been sent, and then no server removes it.
const MAX_AGE: u32 = 64;

enum Outcome {
    Reply(Box<Response>),
    NoEffect,
    Unknown,
}

/// Afterwards no call of the last server can have an effect. Returns the new inodes that resent requests may still open.
pub(super) async fn settle(client: &Client, ledger: &Ledger) -> Vec<u64> {
    if let Some((_, last)) = ledger.all::<PartRecord>(Kind::Part).pop()
        && let Some(mut effect) = ledger.get::<Effect>(Kind::Effect, last.request)
    {
        (effect.call, effect.is_applied, effect.object_id) = (0, true, last.inode);
        ledger.put(Kind::Effect, last.request, || effect);
    }
    if let Some(batch) = ledger.get::<BatchRecord>(Kind::Batch, 0) {
        settle_batch(ledger, &batch, outcome_of(client, ledger, batch.call).await);
        ledger.remove(Kind::Batch, 0);
    }
    let mut named = Vec::new();
    for (request, mut effect) in ledger.all::<Effect>(Kind::Effect) {
        if effect.call != 0 {
            let outcome = outcome_of(client, ledger, effect.call).await;
            settle_effect(&mut effect, outcome);
        }
        (effect.call, effect.age) = (0, effect.age + 1);
        if effect.age > MAX_AGE {
            ledger.remove(Kind::Effect, request);
        } else {
            ledger.put(Kind::Effect, request, || effect);
            if effect.awaits_handle() {
                named.push(effect.object_id);
            }
        }
    }
    // Any command raises the low-water mark above all calls of that server. A client that may send none has made none.
    while client
        .namespace()
        .batch(Vec::new())
        .await
        .is_err_and(|error| error.is_transient())
    {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    named
}

fn settle_effect(effect: &mut Effect, outcome: Outcome) {
    match outcome {
        Outcome::Reply(reply) => {
            if let Response::CopyRange(page) = &*reply {
                effect.copied += page.copied;
            } else if let Some(object_id) = applied_to(&reply) {
                (effect.is_applied, effect.object_id) = (true, object_id);
            }
        }
        Outcome::NoEffect => {}
        Outcome::Unknown => effect.is_unknown = true,
    }
}

/// Returns `None` if the OM may have forgotten the call.
///
/// The OM keeps the replies of a client for certain only while that has a session. Suppose that it applies an unlink, the server
/// dies, and the next one starts after the eviction. The question may then get the empty reply of a new call.
async fn reply_to(
    client: &Client,
    ledger: &Ledger,
    call: u64,
) -> Result<Option<Response>, ClientError> {
    let reply = client.settle(CallId(call)).await?;
    let is_empty = matches!(&reply, Some(Response::Batch(it)) if it.outcomes.is_empty() && it.created.is_none());
    if !is_empty {
        return Ok(reply);
    }
    match is_alive(client, ledger).await {
        Ok(true) => Ok(reply),
        Err(error) if error.is_transient() => Err(error),
        Ok(false) | Err(_) => Ok(None),
    }
}

async fn outcome_of(client: &Client, ledger: &Ledger, call: u64) -> Outcome {
    loop {
        match reply_to(client, ledger, call).await {
            Ok(Some(reply)) => return Outcome::Reply(Box::new(reply)),
            // The question names no session, so this is the cached refusal.
            Err(ClientError::SessionExpired) => return Outcome::NoEffect,
            Err(error) if error.is_transient() => {
                tracing::warn!(%error, "cannot learn the outcome of a call of the last server: retrying");
            }
            Err(error) if error.om_status().is_some_and(is_refusal) => return Outcome::NoEffect,
            Ok(None) | Err(_) => return Outcome::Unknown,
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// A call whose reply the OM has dropped is an invalid request.
fn is_refusal(status: Status) -> bool {
    !matches!(status, Status::InvalidRequest | Status::InternalError)
}

/// Returns the inode in the reply to a deciding call, 0 if it names none, or `None` if the call has changed nothing.
fn applied_to(reply: &Response) -> Option<u64> {
    match reply {
        Response::Batch(_) => None,
        Response::Create(created) => (!created.existed).then(|| id_of(created.inode.as_ref())),
        Response::Link(linked) => Some(id_of(linked.inode.as_ref())),
        Response::SetAttr(set) => Some(id_of(set.inode.as_ref())),
        Response::Rename(renamed) => Some(renamed.object_id),
        Response::RenamePrefix(renamed) => (renamed.keys > 0).then_some(0),
        _ => Some(0),
    }
}

fn id_of(inode: Option<&Inode>) -> u64 {
    inode
        .and_then(|it| it.r#ref.as_ref())
        .map_or(0, |it| it.object_id)
}

/// Removes the parts that the OM has applied, and cancels those that it has refused. The rest is sent again.
fn settle_batch(ledger: &Ledger, batch: &BatchRecord, outcome: Outcome) {
    let cancel = |id: u64| {
        if let Some(mut part) = ledger.get::<PartRecord>(Kind::Part, id) {
            part.is_cancelled = true;
            ledger.put(Kind::Part, id, || part);
        }
    };
    match outcome {
        Outcome::NoEffect => {}
        Outcome::Unknown => {
            batch.parts.iter().copied().for_each(cancel);
            // A create that has its outcome keeps it.
            update_create(ledger, batch, |it| it.is_unknown = !it.is_applied);
        }
        Outcome::Reply(reply) => {
            let Response::Batch(BatchResponse { outcomes, created }) = *reply else {
                return;
            };
            for (id, outcome) in batch.parts.iter().zip(outcomes) {
                if outcome.status == Status::Ok as u32 {
                    ledger.remove(Kind::Part, *id);
                } else {
                    cancel(*id);
                }
            }
            if let Some(created) = created {
                let object_id = id_of(created.inode.as_ref());
                update_create(ledger, batch, |it| {
                    (it.call, it.is_applied, it.object_id) = (0, true, object_id);
                });
            }
        }
    }
}

/// Changes the record of the request whose create travels with `batch`, if there is one.
fn update_create(ledger: &Ledger, batch: &BatchRecord, change: impl FnOnce(&mut Effect)) {
    if batch.create != 0 {
        let mut effect: Effect = ledger.get(Kind::Effect, batch.create).unwrap_or_default();
        effect.is_create = true;
        change(&mut effect);
        ledger.put(Kind::Effect, batch.create, || effect);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::ledger::change::Change;
    use crate::wire::CopyRangeResponse;

    const REQUEST: u64 = 8;

    #[tokio::test]
    async fn a_resent_create_fails_if_the_outcome_of_its_batch_is_unknown() {
        let ledger = Ledger::open(Arc::new(tempfile::tempfile().unwrap())).unwrap();
        let batch = BatchRecord {
            create: REQUEST,
            ..BatchRecord::default()
        };
        settle_batch(&ledger, &batch, Outcome::Unknown);
        let resent = Change::begin(&ledger, REQUEST | (1 << 63), "create");
        let applied = Change::scope(resent, async { Change::applied_earlier() }).await;
        assert!(applied.is_err());
    }

    #[tokio::test]
    async fn a_resent_copy_reports_the_pages_that_were_shared_and_runs_no_further() {
        let page = Response::CopyRange(CopyRangeResponse {
            inode: None,
            copied: 20,
        });
        let not_applied = Response::Batch(BatchResponse::default());
        for (outcome, expected) in [
            (Outcome::Reply(Box::new(page)), Some(Some(120))),
            (Outcome::Reply(Box::new(not_applied)), Some(Some(100))),
            (Outcome::Unknown, None),
        ] {
            let dead = Ledger::open(Arc::new(tempfile::tempfile().unwrap())).unwrap();
            let first = Change::begin(&dead, REQUEST, "copy_file_range");
            Change::scope(first.clone(), async { Change::record_copied(100) }).await;
            let ledger = dead.freeze();
            drop(first);
            let mut effect: Effect = ledger.get(Kind::Effect, REQUEST).unwrap();
            settle_effect(&mut effect, outcome);
            ledger.put(Kind::Effect, REQUEST, || effect);
            let resent = Change::begin(&ledger, REQUEST | (1 << 63), "copy_file_range");
            let copied = Change::scope(resent, async { Change::copied_earlier() }).await;
            assert_eq!(copied.ok(), expected);
        }
    }

    #[test]
    fn a_create_keeps_its_object_unpublished_whenever_its_handle_may_have_no_record() {
        let awaits = |it: &Ledger| {
            it.get::<Effect>(Kind::Effect, REQUEST)
                .unwrap()
                .awaits_handle()
        };
        let dead = Ledger::open(Arc::new(tempfile::tempfile().unwrap())).unwrap();
        let first = Change::begin(&dead, REQUEST, "create").unwrap();
        first.record_applied(5);
        first.record_handle(1, || assert!(awaits(&dead)));
        let ledger = dead.freeze();
        assert!(!awaits(&ledger));
        let resent = Change::begin(&ledger, REQUEST | (1 << 63), "create").unwrap();
        assert_eq!(resent.give_up_earlier_handle(), Some(1));
        assert!(awaits(&ledger));
        resent.record_handle(2, || assert!(awaits(&ledger)));
        assert!(!awaits(&ledger));
    }
}
