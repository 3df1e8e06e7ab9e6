//! The long tests of [`crate::csi`].

use std::fs;
use std::path::Path;

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use ozone_csi::wire::access_mode::Mode;
use ozone_csi::wire::node_client::NodeClient;
use ozone_csi::wire::{AccessMode, StageRequest, Volume};
use ozone_tests::cluster::{EVICTION_KEY, EVICTION_TIMEOUT};
use ozone_tests::shell::errno;
use ozone_tests::signal::{of_threads, server_of};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};
use tonic::{Code, Status};

use crate::csi::{
    Controller, Listener, PATIENCE, capability, family, remove_volume, stage, text, write_durably,
};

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

/// Stages a `ReadWriteOnce` volume.
async fn stage_once(plugin: &Listener, volume: &Volume, staging: &Path) -> Result<(), Status> {
    let mut single = capability("");
    single.access_mode = Some(AccessMode {
        mode: Mode::SingleNodeWriter.into(),
    });
    let request = StageRequest {
        volume_id: volume.volume_id.clone(),
        staging_target_path: text(staging),
        volume_capability: Some(single),
        ..StageRequest::default()
    };
    let mut node = NodeClient::connect(plugin.address()).await.unwrap();
    node.node_stage_volume(request).await.map(drop)
}

async fn assert_refused(plugin: &Listener, volume: &Volume, staging: &Path) {
    let refusal = stage_once(plugin, volume, staging).await.unwrap_err();
    assert_eq!(refusal.code(), Code::FailedPrecondition, "{refusal}");
    assert!(refusal.message().contains("ReadWriteOnce"), "{refusal}");
}

async fn unstage(plugin: &Listener, volume: &Volume, staging: &Path) {
    let mut node = NodeClient::connect(plugin.address()).await.unwrap();
    remove_volume(&mut node, volume, staging, &[]).await;
}

#[tokio::test]
async fn a_volume_for_one_node_stays_locked_through_restarts_until_an_eviction() {
    let cluster = Cluster::start(ClusterOptions::default());
    let mut controller = Controller::start(&cluster).await;
    let volume = controller.create("own", None).await.unwrap();
    let [mut first, second] = ["first", "second"].map(|it| Listener::node_named(&cluster, it));
    let _store = Listener::start(&cluster, "store.sock", "descriptor-store store.sock");
    let [here, there] = ["here", "there"].map(|it| cluster.scratch().join(it));
    stage_once(&first, &volume, &here).await.unwrap();
    assert_refused(&second, &volume, &there).await;

    let server = server_of(family(first.child.id())[1]);
    kill(Pid::from_raw(server.cast_signed()), Signal::SIGKILL).unwrap();
    write_durably(&here.join("file"), b"after a crash").unwrap();
    assert_refused(&second, &volume, &there).await;
    for signal in [Signal::SIGTERM, Signal::SIGKILL] {
        first.stop(signal);
        first = Listener::node_named(&cluster, "first");
        stage_once(&first, &volume, &here).await.unwrap();
        write_durably(&here.join("file"), b"after a restart").unwrap();
        assert_refused(&second, &volume, &there).await;
    }

    // The mount cannot know whether another node has had the volume since.
    let listed = String::from_utf8(cluster.ozone(&["client", "list"]).stdout).unwrap();
    let own = listed.lines().find(|it| it.contains(&text(&here)));
    let session = own.and_then(|it| it.split([' ', ':']).nth(1));
    let evicted = cluster.ozone(&["client", "evict", session.expect(&listed)]);
    assert!(evicted.status.success(), "{evicted:?}");
    wait_for(PATIENCE, || {
        let written = write_durably(&here.join("other"), b"after an eviction");
        written
            .err()
            .ok_or_else(|| "the mount still writes".to_owned())
    });
    stage_once(&second, &volume, &there).await.unwrap();
    assert_eq!(fs::read(there.join("file")).unwrap(), b"after a restart");
    assert_eq!(errno(fs::write(here.join("file"), "late")), Errno::EIO);
    unstage(&first, &volume, &here).await;
    unstage(&second, &volume, &there).await;
}

#[tokio::test]
async fn a_node_that_returns_after_another_has_taken_its_volume_changes_nothing() {
    let timeout = format!("{EVICTION_KEY}={}s", EVICTION_TIMEOUT.as_secs());
    let cluster = Cluster::start(ClusterOptions::default().with(&timeout));
    let mut controller = Controller::start(&cluster).await;
    let volume = controller.create("own", None).await.unwrap();
    let [mut first, second] = ["first", "second"].map(|it| Listener::node_named(&cluster, it));
    let _store = Listener::start(&cluster, "store.sock", "descriptor-store store.sock");
    let [here, there] = ["here", "there"].map(|it| cluster.scratch().join(it));
    stage_once(&first, &volume, &here).await.unwrap();
    write_durably(&here.join("file"), b"first").unwrap();

    first.stop(Signal::SIGTERM);
    let began = std::time::Instant::now();
    while let Err(refusal) = stage_once(&second, &volume, &there).await {
        assert_eq!(refusal.code(), Code::FailedPrecondition, "{refusal}");
        assert!(began.elapsed() < PATIENCE, "{refusal}");
    }
    write_durably(&there.join("file"), b"second").unwrap();
    first = Listener::node_named(&cluster, "first");
    assert_eq!(errno(fs::write(here.join("file"), "late")), Errno::EIO);
    assert_eq!(errno(fs::create_dir(here.join("dir"))), Errno::EIO);
    assert_eq!(fs::read(there.join("file")).unwrap(), b"second");

    // The programs of the first node still rely on old data.
    unstage(&second, &volume, &there).await;
    first.stop(Signal::SIGTERM);
    first = Listener::node_named(&cluster, "first");
    assert_eq!(errno(fs::remove_file(here.join("file"))), Errno::EIO);
    unstage(&first, &volume, &here).await;
    stage_once(&first, &volume, &here).await.unwrap();
    fs::remove_file(here.join("file")).unwrap();
    unstage(&first, &volume, &here).await;
}
