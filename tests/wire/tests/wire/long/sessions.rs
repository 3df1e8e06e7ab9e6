//! The long tests of [`crate::sessions`].

use std::time::Duration;

use ozone_tests::Daemon;
use ozone_tests::cluster::EVICTION_MESSAGE;
use ozone_tests::wait::{outlast, wait_for};

use crate::secure::TIMEOUT;
use crate::sessions::{restart_om, with_silent_holder};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_retention_of_a_dead_mount_ends_although_no_leader_lasts_that_long() {
    let (mut cluster, ..) = with_silent_holder(&[("ozone.om.session.retention", "12s")]).await;
    wait_for(TIMEOUT, || {
        outlast(Duration::from_secs(9), || ());
        if cluster.log(Daemon::Om).contains(EVICTION_MESSAGE) {
            return Ok(());
        }
        restart_om(&mut cluster);
        Err("the session remains".to_owned())
    });
}
