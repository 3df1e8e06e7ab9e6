//! Tests of leader discovery and retries.

use ozone_common::clock::{ManualClock, SystemClock};
use ozone_common::net::TcpNet;
use ozone_common::rng::SeededRng;

use super::*;
use crate::channel::ClientIdentity;

fn failover(clock: Arc<dyn Clock>) -> Failover {
    let servers = ["a:1", "b:1", "c:1"].map(str::to_owned).to_vec();
    let policy = FailoverPolicy {
        deadline: Duration::from_secs(5),
        attempt: Duration::from_secs(1),
        initial_backoff: Duration::from_millis(1),
        max_backoff: Duration::from_millis(4),
    };
    Failover::new(servers, clock, Arc::new(SeededRng::new(1)), policy)
}

#[tokio::test]
async fn leader_hints_are_followed_and_cached() {
    let failover = failover(Arc::new(SystemClock::new()));
    let called = Mutex::new(Vec::new());
    let attempt = |server: String| {
        called.lock().push(server.clone());
        async move {
            match server.as_str() {
                "c:1" => Ok(7),
                _ => Err(not_leader(Some("c:1"))),
            }
        }
    };
    assert_eq!(failover.call(attempt).await.unwrap(), 7);
    assert_eq!(failover.call(attempt).await.unwrap(), 7);
    assert_eq!(*called.lock(), ["a:1", "c:1", "c:1"]);
}

#[tokio::test]
async fn unreachable_servers_are_retried_in_turn() {
    let failover = failover(Arc::new(SystemClock::new()));
    let called = Mutex::new(Vec::new());
    let reply = failover.call(|server: String| {
        let mut called = called.lock();
        called.push(server);
        let tries = called.len();
        async move {
            match tries {
                1..=9 => Err(Status::unavailable("down")),
                _ => Ok(tries),
            }
        }
    });
    assert_eq!(reply.await.unwrap(), 10);
    assert_eq!(called.lock()[..4], ["a:1", "b:1", "c:1", "a:1"]);
}

#[tokio::test]
async fn refusals_are_final() {
    let failover = failover(Arc::new(SystemClock::new()));
    let calls = Mutex::new(0);
    let reply: Result<(), _> = failover
        .call(|_| {
            *calls.lock() += 1;
            async { Err(Status::permission_denied("no")) }
        })
        .await;
    assert!(matches!(reply, Err(FailoverError::Refused(_))));
    assert_eq!(*calls.lock(), 1);
}

impl Classify for Verdict {
    fn verdict(&self) -> Verdict {
        self.clone()
    }
}

#[tokio::test]
async fn untrusted_servers_are_tried_once_each() {
    let failover = failover(Arc::new(SystemClock::new()));
    let called = Mutex::new(Vec::new());
    let reply: Result<(), _> = failover
        .call(|server| {
            called.lock().push(server);
            async { Err(Verdict::Untrusted) }
        })
        .await;
    assert!(matches!(
        reply,
        Err(FailoverError::Refused(Verdict::Untrusted))
    ));
    assert_eq!(*called.lock(), ["a:1", "b:1", "c:1"]);
}

#[tokio::test]
async fn a_refusal_by_most_servers_does_not_wait_for_an_absent_one() {
    for absent in ["a:1", "b:1", "c:1"] {
        let failover = failover(Arc::new(SystemClock::new()));
        let reply: Result<(), _> = failover
            .call(|server: String| async move {
                match server == absent {
                    true => Err(Verdict::Retry),
                    false => Err(Verdict::Untrusted),
                }
            })
            .await;
        assert!(matches!(
            reply,
            Err(FailoverError::Refused(Verdict::Untrusted))
        ));
    }
}

#[tokio::test]
async fn stuck_attempts_time_out_until_the_deadline() {
    let clock = Arc::new(ManualClock::new(0));
    let failover = Arc::new(failover(clock.clone()));
    let called = Arc::new(Mutex::new(Vec::new()));
    let (seen, caller) = (called.clone(), failover.clone());
    let call = tokio::spawn(async move {
        caller
            .call(|server: String| {
                seen.lock().push(server);
                std::future::pending::<Result<(), Status>>()
            })
            .await
    });
    while !call.is_finished() {
        tokio::task::yield_now().await;
        clock.advance(Duration::from_millis(100));
    }
    let error = call.await.unwrap().unwrap_err();
    let text = error.to_string();
    assert!(matches!(
        error,
        FailoverError::DeadlineExceeded { last: None, .. }
    ));
    assert!(text.contains("a:1, b:1, c:1"), "{text}");
    assert!(called.lock().len() >= 4);
}

#[test]
fn statuses_are_classified() {
    assert_eq!(Status::aborted("x").verdict(), Verdict::Retry);
    assert_eq!(Status::not_found("x").verdict(), Verdict::Fatal);
    assert_eq!(not_leader(None).verdict(), Verdict::NotLeader(None));
    let broken = Status::from_error(Box::new(std::io::Error::other("reset")));
    assert_eq!(broken.verdict(), Verdict::Retry);
}

#[tokio::test]
async fn a_stale_hint_does_not_hide_the_leader() {
    let failover = failover(Arc::new(SystemClock::new()));
    let reply = failover.call(async |server: String| match server.as_str() {
        "a:1" => Err(Status::unavailable("down")),
        "b:1" => Err(not_leader(Some("a:1"))),
        _ => Ok(server),
    });
    assert_eq!(reply.await.unwrap(), "c:1");
}

#[tokio::test]
async fn reported_members_are_tried_after_the_configured_servers() {
    let failover = failover(Arc::new(SystemClock::new()));
    failover.learn(["x:1"].into_iter());
    failover.learn(["b:1", "d:1"].into_iter());
    assert_eq!(*failover.servers(), ["a:1", "b:1", "c:1", "d:1"]);
    let reply = failover.call(async |server: String| match server.as_str() {
        "d:1" => Ok(()),
        _ => Err(Status::unavailable("down")),
    });
    reply.await.unwrap();
}

#[tokio::test]
async fn a_call_reaches_the_new_leader_before_the_old_one_is_given_up() {
    // Accepts connections, and never answers.
    let hanging = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let old = hanging.local_addr().unwrap().to_string();
    let channels = Arc::new(Channels::new(TcpNet::shared(), ClientIdentity::Plaintext));
    let (clock, rng) = (Arc::new(SystemClock::new()), Arc::new(SeededRng::new(1)));
    let servers = vec![old.clone(), "127.0.0.1:1".to_owned()];
    let failover = Failover::new(servers, clock, rng, FailoverPolicy::default());
    let failover = failover.with_liveness(channels);
    let first_attempt = Arc::new(());
    let reply = failover.call(async |server: String| {
        if server == old {
            let _in_flight = first_attempt.clone();
            return std::future::pending().await;
        }
        Ok::<_, Status>(Arc::strong_count(&first_attempt))
    });
    assert_eq!(
        reply.await.unwrap(),
        2,
        "the first attempt is still in flight"
    );
    assert_eq!(failover.leader(), "127.0.0.1:1");
}
