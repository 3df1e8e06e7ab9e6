//! The long tests of [`crate::csi`].

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use ozone_csi::wire::node_client::NodeClient;
use ozone_tests::signal::of_threads;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

use crate::csi::{Controller, Listener, PATIENCE, family, remove_volume, stage, write_durably};

#[tokio::test]
async fn a_plugin_that_is_killed_while_it_waits_for_a_mount_has_a_successor() {
    let cluster = Cluster::start(ClusterOptions::default());
    let mut controller = Controller::start(&cluster).await;
    let volume = controller.create("shared", None).await.unwrap();
    let mut plugin = Listener::node(&cluster);
    // After a failure, the store ends first, which frees the plugin.
    let _store = Listener::start(&cluster, "store.sock", "descriptor-store store.sock");
    let mut node = NodeClient::connect(plugin.address()).await.unwrap();
    let staging = cluster.scratch().join("staging");
    stage(&mut node, &volume, &staging).await;

    cluster.signal(Signal::SIGSTOP);
    let pid = plugin.child.id();
    let waiting = tokio::task::spawn_blocking(move || {
        wait_for(PATIENCE, || {
            let all = family(pid);
            let places: String = all.iter().map(|it| of_threads(*it, "wchan")).collect();
            let is_waiting = places.contains("request_wait_answer");
            is_waiting.then_some(all).ok_or(places)
        })
    });
    let processes = tokio::select! {
        () = stage(&mut node, &volume, &staging) => panic!("the mount has answered without an OM"),
        found = waiting => found.unwrap(),
    };
    for process in processes {
        // A process may have followed its parent.
        let _ = kill(Pid::from_raw(process.cast_signed()), Signal::SIGKILL);
    }
    cluster.signal(Signal::SIGCONT);
    wait_for(PATIENCE, || {
        let status = plugin.child.try_wait().unwrap();
        status.ok_or_else(|| of_threads(pid, "wchan"))
    });
    plugin = Listener::node(&cluster);
    let mut node = NodeClient::connect(plugin.address()).await.unwrap();
    write_durably(&staging.join("file"), b"new").unwrap();
    remove_volume(&mut node, &volume, &staging, &[]).await;
}
