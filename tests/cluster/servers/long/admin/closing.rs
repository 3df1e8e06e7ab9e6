//! The end of containers that were never written, and of pipelines.

use std::io::{self, Write};

use nix::fcntl::{FcntlArg, fcntl};
use ozone_tests::signal::of_threads;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, Daemons};

use crate::admin::{TIMEOUT, admin, list, options, words};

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

#[test]
fn closing_all_pipelines_succeeds_although_one_goes_after_the_listing() {
    let cluster = Daemons::start(options(1, "ONE"));
    let id = wait_for(TIMEOUT, || {
        let open = list(&cluster, "pipeline list -s OPEN");
        let id = open.first().and_then(|it| it["id"]["id"].as_str());
        Ok(id.ok_or("no open pipeline")?.to_owned())
    });
    // A full pipe stops the command at its first line, which follows the listing.
    let (reader, mut writer) = io::pipe().unwrap();
    let capacity = fcntl(&writer, FcntlArg::F_GETPIPE_SZ).unwrap();
    writer.write_all(&vec![b' '; capacity as usize]).unwrap();
    let line = words("pipeline close --all");
    let mut command = cluster.command(&line).stdout(writer).spawn().unwrap();
    wait_for(TIMEOUT, || {
        let places = of_threads(command.id(), "wchan");
        places.contains("pipe_write").then_some(()).ok_or(places)
    });
    admin(&cluster, &format!("pipeline close {id}"));
    wait_for(TIMEOUT, || {
        let all = admin(&cluster, "pipeline list");
        (!all.contains(&id)).then_some(()).ok_or(all)
    });
    let printed = io::read_to_string(reader).unwrap();
    assert_eq!(printed.trim(), "Sending close command for 1 pipelines...");
    assert!(command.wait().unwrap().success());
}
