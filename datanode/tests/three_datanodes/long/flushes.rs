//! The long tests of [`crate::flushes`].

use ozone_disk::PowerCut;

use crate::flushes::Appender;

#[tokio::test(flavor = "multi_thread")]
async fn a_power_cut_at_each_step_of_an_append_loses_no_acknowledged_byte() {
    // The steps are the write and the fsync of the block, and then those of the log.
    for steps in 0.. {
        let mut appender = Appender::start().await;
        let leader = appender.fixture.leader().await;
        for disk in &appender.disks {
            disk.power_off_after(steps);
        }
        let is_acknowledged = appender.send(leader).await.committed_block_length.is_some();
        appender
            .cut_power(if is_acknowledged {
                PowerCut::Clean
            } else {
                PowerCut::Random(steps)
            })
            .await;
        appender.await_replicas().await;
        // A commit without its data would refuse all further chunks.
        appender.append().await;
        appender.await_replicas().await;
        if is_acknowledged {
            return;
        }
        assert!(steps < 8, "no append is acknowledged");
    }
}
