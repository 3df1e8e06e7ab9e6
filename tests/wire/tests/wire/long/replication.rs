//! The long tests of [`crate::replication`].

use ozone_datanode::container::State;
use ozone_tests::content::bytes;
use ozone_tests::wait::wait_for;
use tokio::task::block_in_place;

use crate::replication::{Cluster, SIZE, TIMEOUT};

#[tokio::test(flavor = "multi_thread")]
async fn last_replica_of_a_quasi_closed_container_is_replicated() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(dir.path(), 4).await;
    let content = bytes(8, SIZE);
    cluster.put(&content).await;
    let container = cluster.container().await;
    let spare = cluster.take_spare(container);
    let replicas_in_sync = || {
        let replicas = cluster.datanodes.iter();
        let replicas = replicas.filter_map(|datanode| datanode.containers().find(container));
        let commits: Vec<_> = replicas.map(|replica| replica.counters().bcsid).collect();
        match commits.len() == 3 && commits.iter().all(|commit| *commit == commits[0]) {
            true => Ok(()),
            false => Err(format!("replicas have the commits {commits:?}")),
        }
    };
    block_in_place(|| wait_for(TIMEOUT, replicas_in_sync));
    // Losing two of three members leaves no quorum to determine the last commit.
    cluster.datanodes.truncate(1);
    let has_copy = || match spare.containers().find(container) {
        Some(copy) if copy.state() == State::QuasiClosed => Ok(()),
        _ => Err("the spare datanode has no replica".to_owned()),
    };
    block_in_place(|| wait_for(TIMEOUT, has_copy));
    cluster.datanodes.clear();
    assert!(cluster.read().await == content, "from the copy alone");
    spare.shutdown().await;
    cluster.om.shutdown().await;
    cluster.scm.shutdown().await;
}
