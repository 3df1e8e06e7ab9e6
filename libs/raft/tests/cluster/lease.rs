//! The lease under which a leader reads without asking its followers.

use std::io;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::harness::{Cluster, group_id, listen};

/// Holds bytes back while it is false.
type Gate = watch::Sender<bool>;

async fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, gate: Gate) -> io::Result<()> {
    to.as_ref().set_nodelay(true)?;
    let (mut buffer, mut gate) = (vec![0; 64 << 10], gate.subscribe());
    while let length @ 1.. = from.read(&mut buffer).await? {
        drop(gate.wait_for(|is_open| *is_open).await);
        to.write_all(&buffer[..length]).await?;
    }
    Ok(())
}

/// Returns the address of a proxy for `server`.
async fn proxy(server: String, requests: Gate, replies: Gate) -> String {
    let listener = listen("127.0.0.1:0").await;
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await
            && let Ok(server) = TcpStream::connect(&server).await
        {
            let (client, server) = (client.into_split(), server.into_split());
            tokio::spawn(forward(client.0, server.1, requests.clone()));
            tokio::spawn(forward(server.0, client.1, replies.clone()));
        }
    });
    address
}

/// A leader that resumes after a pause finds such replies in its sockets.
#[tokio::test(flavor = "multi_thread")]
async fn delayed_acknowledgements_give_no_lease() {
    let (id, mut options) = (group_id(1), crate::options());
    // The lease must not grow with the timeout, which other members may not share.
    options.election_timeout *= 10;
    let mut cluster = Cluster::new(3, options.clone()).await;
    let (requests, replies) = (Gate::new(true), [true; 3].map(Gate::new));
    for (member, replies) in cluster.members.iter_mut().zip(&replies) {
        let address = &mut member.peer.address;
        *address = proxy(address.clone(), requests.clone(), replies.clone()).await;
    }
    cluster.open_everywhere(id).await;
    cluster.put(id, "key", "old").await;
    for member in 0..3 {
        cluster.wait_for(member, id, "key", "old").await;
    }
    let leader = cluster.members[cluster.leader(id).await].group(id);

    for gate in &replies {
        gate.send_replace(false);
    }
    let _ = timeout(options.heartbeat, leader.propose("key=new".into())).await;
    requests.send_replace(false);
    sleep(options.lease).await;
    // The first reply commits the entry, and the leader announces that before it gets the second.
    for gate in &replies {
        gate.send_replace(true);
        let read = timeout(options.heartbeat, leader.read_barrier()).await;
        assert!(!matches!(read, Ok(Ok(_))), "a read without a quorum");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_voters_with_a_tiny_timeout_wait_for_the_lease_of_their_leader() {
    let (id, mut options) = (group_id(1), crate::options());
    (options.lease, options.election_timeout) = (Duration::from_secs(3), Duration::from_millis(1));
    let mut cluster = Cluster::new(3, options).await;
    cluster.open_everywhere(id).await;
    cluster.put(id, "key", "old").await;
    for member in 0..3 {
        cluster.wait_for(member, id, "key", "old").await;
    }
    let leader = cluster.leader(id).await;
    for offset in 0..3 {
        cluster.members[(leader + offset) % 3].kill().await;
    }
    let restarted = Instant::now();
    for offset in 1..3 {
        cluster.start((leader + offset) % 3, id).await;
    }
    cluster.leader(id).await;
    assert!(restarted.elapsed() >= cluster.options.lease);
}
