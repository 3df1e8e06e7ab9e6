use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use super::*;

type Request<'a> = Pin<Box<dyn Future<Output = Result<Permit, Busy>> + 'a>>;

fn pool(capacity: usize, wait: Duration) -> Admission {
    let limits = Limits {
        capacity,
        queue: 8,
        wait,
    };
    Admission::new("test", limits)
}

fn poll(request: &mut Request<'_>) -> Poll<Result<Permit, Busy>> {
    let mut context = Context::from_waker(Waker::noop());
    request.as_mut().poll(&mut context)
}

fn queued<'a>(pool: &'a Admission, user: &'a str, cost: usize) -> Request<'a> {
    let mut request: Request<'a> = Box::pin(pool.acquire(user, cost));
    assert!(poll(&mut request).is_pending());
    request
}

fn flood(pool: &Admission, user: &str) -> Vec<Permit> {
    std::iter::from_fn(|| pool.try_acquire(user, 1)).collect()
}

#[tokio::test]
async fn a_flood_leaves_permits_and_places_in_the_queue_to_other_users() {
    let pool = pool(64, Duration::MAX);
    let running = flood(&pool, "bob");
    assert_eq!(running.len(), 56);
    let _waiting: Vec<_> = (0..7).map(|_| queued(&pool, "bob", 1)).collect();
    assert_eq!(pool.acquire("bob", 1).await.unwrap_err(), Busy);
    let first = pool.try_acquire("ann", 8).unwrap();
    let second = queued(&pool, "carl", 1);
    drop(first);
    second.await.unwrap();
    assert_eq!(pool.waiting(), 7);
}

#[tokio::test]
async fn two_floods_get_equal_parts() {
    let pool = pool(8, Duration::MAX);
    let (running, _first) = (flood(&pool, "bob"), flood(&pool, "ann"));
    let users = ["bob", "bob", "bob", "bob", "ann", "ann", "ann"];
    let _waiting = users.map(|user| queued(&pool, user, 1));
    drop(running);
    let (ann, bob) = (pool.held_by("ann"), pool.held_by("bob"));
    assert_eq!((ann.abs_diff(bob), pool.free()), (1, 1));
}

#[tokio::test]
async fn a_cancelled_request_leaves_nothing_behind_even_after_its_grant() {
    let pool = pool(1, Duration::MAX);
    let running = pool.acquire("bob", 100).await.unwrap();
    let [waiting, granted, last] = ["ann"; 3].map(|user| queued(&pool, user, 1));
    drop(waiting);
    drop(running);
    assert_eq!((pool.held_by("ann"), pool.waiting()), (1, 1));
    drop(granted);
    drop(last.await.unwrap());
    assert_eq!((pool.free(), pool.waiting()), (1, 0));
}

#[tokio::test]
async fn a_request_is_refused_at_its_deadline() {
    let pool = pool(1, Duration::ZERO);
    let _running = flood(&pool, "bob");
    assert_eq!(pool.acquire("ann", 1).await.unwrap_err(), Busy);
    assert_eq!(pool.waiting(), 0);
}

#[tokio::test]
async fn a_heavy_user_cannot_grow_while_a_lighter_one_waits() {
    let pool = pool(64, Duration::MAX);
    let mut upload = pool.try_acquire("bob", 40).unwrap();
    let large = queued(&pool, "ann", 30);
    assert!(!upload.resize(41));
    assert!(upload.resize(34));
    assert_eq!(large.await.unwrap().cost(), 30);
}
