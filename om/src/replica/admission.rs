//! Divides the OM's memory, blocking threads and log among users (docs/design/metadata.md).
//!
//! A request holds a turn only for one read of the database or one command. Neither waits for a client or for SCM, so
//! the queues cannot deadlock. Work outside a [`Ticket`], such as heartbeats and the OM's own jobs, needs no turn.

use std::sync::Arc;
use std::time::Duration;

use ozone_admission::{Admission, Busy, Limits, Permit, Sharing};
use ozone_rpc::server::Charge;

/// The memory of running requests. Those that unblock other clients have as much again.
const REQUEST_MEMORY: usize = 256 << 20;
/// The memory of large replies that wait for their clients.
const REPLY_MEMORY: usize = 64 << 20;
/// Small commands between proposal and apply. Enough to fill the group commits of a slow disk.
const COMMANDS: usize = 512;
/// Beside another user, a user's scans and their replies keep about half of the workers busy.
const SHARED_SCAN_FACTOR: usize = 4;
const QUEUED_SCANS: usize = 4096;
/// Deadline in a queue. Well below that of a client's attempt, whose retry would queue a second copy.
const MAX_WAIT: Duration = Duration::from_secs(5);

tokio::task_local! {
    static CURRENT: Ticket;
}

/// The resources that requests share.
pub(crate) struct Pools {
    requests: Admission,
    unblocking: Admission,
    pub(crate) replies: Admission,
    scans: Admission,
    sharing: Sharing,
    reads: Admission,
    log: Admission,
}

/// The needs of one request.
#[derive(Clone, Copy)]
pub(crate) struct Cost {
    pub(crate) bytes: usize,
    /// The weight of each of its commands, in small commands.
    pub(crate) command: usize,
    /// Other clients may be waiting for the request.
    pub(crate) unblocks_others: bool,
}

/// An admitted request. The default passes all queues.
#[derive(Default)]
pub(crate) struct Ticket {
    admitted: Option<Arc<Admitted>>,
    _charge: Option<Arc<Charge>>,
}

struct Admitted {
    pools: Arc<Pools>,
    account: String,
    command: usize,
    _memory: Permit,
}

impl Pools {
    /// `threads` is the number of the runtime's workers.
    pub(crate) fn new(threads: usize) -> Arc<Self> {
        let pool = |name, capacity, queue| {
            let limits = Limits {
                capacity,
                queue,
                wait: MAX_WAIT,
            };
            Admission::new(name, limits)
        };
        // No queues for memory: a waiting message would take it all the same.
        let requests = pool("om_requests", REQUEST_MEMORY, 0);
        let scans = pool("om_scans", 2 * threads + 2, QUEUED_SCANS);
        Arc::new(Self {
            sharing: Sharing::new(&requests, &scans, SHARED_SCAN_FACTOR),
            requests,
            unblocking: pool("om_unblocking", REQUEST_MEMORY, 0),
            replies: pool("om_replies", REPLY_MEMORY, 0),
            scans,
            // The memory of requests bounds these queues.
            reads: pool("om_reads", 16 * threads + 32, usize::MAX),
            log: pool("om_log", COMMANDS, usize::MAX),
        })
    }

    /// Never waits. Fails if the user's requests have used up their part of the memory.
    pub(crate) async fn admit(self: &Arc<Self>, user: &str, cost: Cost) -> Result<Ticket, Busy> {
        let (memory, account) = match cost.unblocks_others {
            // A second account, so that the request does not queue behind those of its own user.
            true => (&self.unblocking, format!("{user}\0")),
            false => (&self.requests, user.to_owned()),
        };
        self.sharing.arrive(user);
        let memory = memory.acquire(user, cost.bytes).await?;
        let admitted = Some(Arc::new(Admitted {
            pools: self.clone(),
            account,
            command: cost.command,
            _memory: memory,
        }));
        Ok(Ticket {
            admitted,
            _charge: None,
        })
    }
}

impl Ticket {
    /// A write goes on after its client has cancelled the call, so the listener must count its memory until it ends.
    pub(crate) fn keeping(self, charge: Option<Arc<Charge>>) -> Self {
        Self {
            _charge: charge,
            ..self
        }
    }

    /// Charges the turns that `work` takes to the ticket's user.
    pub(crate) fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, work)
    }
}

async fn turn(choose: fn(&Admitted) -> (&Admission, usize)) -> Result<Option<Permit>, Busy> {
    let Ok(Some(request)) = CURRENT.try_with(|ticket| ticket.admitted.clone()) else {
        return Ok(None);
    };
    let (pool, cost) = choose(&request);
    // Boxed, because each future that may read the database would grow.
    let permit = Box::pin(pool.acquire(&request.account, cost)).await?;
    Ok(Some(permit))
}

/// Waits for a turn to read a page of rows. The request must not have had an effect yet.
pub(super) async fn scan_turn() -> Result<Option<Permit>, Busy> {
    turn(|it| (&it.pools.scans, 1)).await
}

/// Waits for a turn on a blocking thread. After the deadline the request goes without, because it may be half done.
pub(super) async fn read_turn() -> Option<Permit> {
    turn(|it| (&it.pools.reads, 1)).await.ok().flatten()
}

/// Like [`read_turn`], for a command.
pub(crate) async fn log_turn() -> Option<Permit> {
    turn(|it| (&it.pools.log, it.command)).await.ok().flatten()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    const SMALL: Cost = Cost {
        bytes: 1 << 20,
        command: 1,
        unblocks_others: false,
    };
    const UNBLOCKING: Cost = Cost {
        unblocks_others: true,
        ..SMALL
    };

    #[tokio::test]
    async fn waiting_requests_stop_neither_another_user_nor_the_answer_to_a_recall() {
        let (pools, mut waiting) = (Pools::new(1), Vec::new());
        while let Ok(ticket) = pools.admit("bob", SMALL).await {
            waiting.push(ticket);
        }
        assert_eq!(waiting.len(), 224);
        for (user, cost) in [("ann", SMALL), ("bob", UNBLOCKING)] {
            let ticket = pools.admit(user, cost).await.unwrap();
            assert!(ticket.scope(read_turn()).await.is_some());
        }
    }

    #[tokio::test]
    async fn any_request_of_another_user_slows_down_a_flood_of_scans() {
        let pools = Pools::new(8);
        let scans = || Vec::from_iter(std::iter::from_fn(|| pools.scans.try_acquire("bob", 1)));
        let _listing = pools.admit("bob", SMALL).await.unwrap();
        assert_eq!(scans().len(), 15);
        drop(pools.admit("ann", SMALL).await.unwrap());
        assert_eq!(scans().len(), 3);
    }

    #[tokio::test]
    async fn a_flood_of_commands_delays_only_the_ordinary_requests_of_its_user() {
        let pools = Pools::new(1);
        let _flood = pools.log.try_acquire("bob", COMMANDS).unwrap();
        for (user, cost, passes) in [
            ("bob", SMALL, false),
            ("bob", UNBLOCKING, true),
            ("ann", SMALL, true),
        ] {
            let ticket = pools.admit(user, cost).await.unwrap();
            assert_eq!(ticket.scope(log_turn()).now_or_never().is_some(), passes);
        }
        let heartbeat = Ticket::default().scope(log_turn());
        assert!(heartbeat.now_or_never().is_some());
    }
}
