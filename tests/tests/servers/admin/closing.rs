//! The end of containers that were never written.

use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, Daemons};

use super::{TIMEOUT, admin, list, options, words};

#[test]
fn an_unwritten_container_is_deleted_once_its_dead_member_returns() {
    let mut cluster = Daemons::new(options(3, "THREE"));
    cluster.start_servers();
    wait_for(TIMEOUT, || {
        let output = cluster.ozone(&words("container create -t RATIS -r THREE"));
        output
            .status
            .success()
            .then_some(())
            .ok_or(format!("{output:?}"))
    });
    let await_none = |cluster: &Daemons, line: &str| {
        wait_for(TIMEOUT, || {
            let left = list(cluster, line);
            left.is_empty().then_some(()).ok_or(format!("{left:?}"))
        })
    };
    cluster.kill9(Daemon::Datanode(3));
    wait_for(TIMEOUT, || {
        let nodes = admin(&cluster, "datanode list");
        nodes.contains("DEAD").then_some(()).ok_or(nodes)
    });
    admin(&cluster, "pipeline close --all");
    await_none(&cluster, "pipeline list -r THREE");
    cluster.start_one(Daemon::Datanode(3));
    await_none(&cluster, "container list --state CLOSING");
}
