//! The plugins of `ozone csi`, called as Kubernetes calls them. `make csi-test` checks the status codes of bad requests.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, symlink};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use ozone_csi::wire::access_mode::Mode;
use ozone_csi::wire::controller_client::ControllerClient;
use ozone_csi::wire::node_client::NodeClient;
use ozone_csi::wire::{
    AccessMode, CapacityRange, ContentSource, CreateSnapshotRequest, CreateVolumeRequest,
    DeleteSnapshotRequest, DeleteVolumeRequest, ExpandRequest, MountVolume, PublishRequest,
    SnapshotSource, StageRequest, StatsRequest, UnpublishRequest, UnstageRequest, Volume,
    VolumeCapability, VolumeSource,
};
use ozone_tests::cluster::binary;
use ozone_tests::daemons::is_mounted;
use ozone_tests::shell::errno;
use ozone_tests::signal::of_threads;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};
use tonic::transport::Channel;
use tonic::{Code, Status};

const MIB: i64 = 1 << 20;
pub(crate) const PATIENCE: Duration = Duration::from_secs(90);
const GROUP: u32 = 4321;

/// A process that listens on a socket in the cluster's scratch directory. It is killed on drop.
pub(crate) struct Listener {
    pub(crate) child: Child,
    socket: PathBuf,
}

impl Listener {
    /// `line` names its socket `socket`, relative to that directory.
    pub(crate) fn start(cluster: &Cluster, socket: &str, line: &str) -> Self {
        let mut command = Command::new(binary());
        command
            .arg("--set")
            .arg(format!("ozone.om.address={}", cluster.om_address()));
        command.args(line.split(' ')).current_dir(cluster.scratch());
        let listener = Self {
            child: command.spawn().unwrap(),
            socket: cluster.scratch().join(socket),
        };
        wait_for(PATIENCE, || {
            UnixStream::connect(&listener.socket).map_err(|error| format!("{line}: {error}"))
        });
        listener
    }

    pub(crate) fn node(cluster: &Cluster) -> Self {
        Self::node_named(cluster, "node")
    }

    /// All nodes share one descriptor store.
    pub(crate) fn node_named(cluster: &Cluster, name: &str) -> Self {
        let store = cluster.scratch().join("store.sock");
        let line = format!(
            "csi node {name}.sock --name {name} --state-dir ./{name}.state --descriptor-store {}",
            store.display()
        );
        Self::start(cluster, &format!("{name}.sock"), &line)
    }

    pub(crate) fn address(&self) -> String {
        format!("unix://{}", self.socket.display())
    }

    pub(crate) fn stop(&mut self, signal: Signal) {
        kill(Pid::from_raw(self.child.id().cast_signed()), signal).unwrap();
        let status = self.child.wait().unwrap();
        assert_eq!(status.success(), signal == Signal::SIGTERM, "{status}");
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub(crate) struct Controller {
    client: ControllerClient<Channel>,
    _process: Listener,
}

impl Controller {
    pub(crate) async fn start(cluster: &Cluster) -> Self {
        let vol = cluster.volume();
        cluster.sh(&format!("volume create {vol}"));
        let line = format!("csi controller controller.sock --volume {vol}");
        let process = Listener::start(cluster, "controller.sock", &line);
        Self {
            client: ControllerClient::connect(process.address()).await.unwrap(),
            _process: process,
        }
    }

    pub(crate) async fn create(
        &mut self,
        name: &str,
        source: Option<ContentSource>,
    ) -> Result<Volume, Status> {
        let request = CreateVolumeRequest {
            name: name.to_owned(),
            capacity_range: at_least(MIB),
            volume_capabilities: vec![capability("")],
            volume_content_source: source,
            ..CreateVolumeRequest::default()
        };
        let reply = self.client.create_volume(request).await?;
        Ok(reply.into_inner().volume.unwrap())
    }

    async fn delete(&mut self, id: &str) -> Result<(), Code> {
        let volume_id = id.to_owned();
        let reply = self.client.delete_volume(DeleteVolumeRequest { volume_id });
        reply.await.map(drop).map_err(|status| status.code())
    }

    async fn delete_snapshot(&mut self, id: &str) -> Result<(), Code> {
        let snapshot_id = id.to_owned();
        let reply = self
            .client
            .delete_snapshot(DeleteSnapshotRequest { snapshot_id });
        reply.await.map(drop).map_err(|status| status.code())
    }
}

fn at_least(required_bytes: i64) -> Option<CapacityRange> {
    Some(CapacityRange {
        required_bytes,
        limit_bytes: 0,
    })
}

pub(crate) fn capability(group: &str) -> VolumeCapability {
    VolumeCapability {
        mount: Some(MountVolume {
            volume_mount_group: group.to_owned(),
            ..MountVolume::default()
        }),
        access_mode: Some(AccessMode {
            mode: Mode::MultiNodeMultiWriter.into(),
        }),
    }
}

fn from_snapshot(id: &str) -> Option<ContentSource> {
    let snapshot_id = id.to_owned();
    Some(ContentSource {
        snapshot: Some(SnapshotSource { snapshot_id }),
        volume: None,
    })
}

pub(crate) fn write_durably(path: &Path, content: &[u8]) -> std::io::Result<()> {
    let mut file = fs::File::create(path)?;
    file.write_all(content)?;
    file.sync_all()
}

pub(crate) fn text(path: &Path) -> String {
    path.to_str().unwrap().to_owned()
}

#[tokio::test]
async fn volumes_are_limited_expanded_restored_cloned_and_deleted() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let mut controller = Controller::start(&cluster).await;
    let claims = cluster.mountpoint().join(&vol);
    let first = controller.create("first", None).await.unwrap();
    assert_eq!(
        (&first.volume_id, first.capacity_bytes),
        (&format!("{vol}/first"), MIB)
    );
    let (file, large) = (claims.join("first/file"), vec![7; 3 << 19]);
    assert_eq!(errno(write_durably(&file, &large)), Errno::EDQUOT);
    let request = ExpandRequest {
        volume_id: first.volume_id.clone(),
        capacity_range: at_least(2 * MIB),
    };
    controller
        .client
        .controller_expand_volume(request)
        .await
        .unwrap();
    fs::remove_file(&file).unwrap();
    write_durably(&file, &large).unwrap();

    write_durably(&file, &large[..100_000]).unwrap();
    let request = CreateSnapshotRequest {
        source_volume_id: first.volume_id.clone(),
        name: "monday".to_owned(),
        parameters: HashMap::new(),
    };
    controller.client.create_snapshot(request).await.unwrap();
    assert!(fs::remove_dir(claims.join("first/.snapshot/monday")).is_err());
    write_durably(&file, &large[..200_000]).unwrap();
    let monday = &format!("{vol}/first/monday");
    controller
        .create("restored", from_snapshot(monday))
        .await
        .unwrap();
    assert_eq!(
        fs::read(claims.join("restored/file")).unwrap().len(),
        100_000
    );
    let source = ContentSource {
        snapshot: None,
        volume: Some(VolumeSource {
            volume_id: first.volume_id.clone(),
        }),
    };
    controller.create("cloned", Some(source)).await.unwrap();
    assert_eq!(fs::read(claims.join("cloned/file")).unwrap().len(), 200_000);
    assert_eq!(
        fs::read_dir(claims.join("first/.snapshot"))
            .unwrap()
            .count(),
        1
    );

    // This is the state after the death of a controller during its clone.
    cluster.sh(&format!("bucket clone {vol}/first monday {vol}/resumed"));
    controller
        .create("resumed", from_snapshot(monday))
        .await
        .unwrap();

    assert_eq!(
        controller.delete(&first.volume_id).await,
        Err(Code::FailedPrecondition)
    );
    assert!(file.exists());
    controller.delete_snapshot(monday).await.unwrap();
    let odd = claims.join("first").join(OsStr::from_bytes(b"\xff"));
    fs::create_dir_all(odd.join("below")).unwrap();
    symlink("../cloned", claims.join("first/link")).unwrap();
    for name in ["first", "first", "restored", "resumed"] {
        controller.delete(&format!("{vol}/{name}")).await.unwrap();
    }
    assert_eq!(fs::read_dir(&claims).unwrap().count(), 1);
    assert_eq!(fs::read(claims.join("cloned/file")).unwrap().len(), 200_000);
}

#[tokio::test]
async fn the_driver_neither_adopts_nor_deletes_the_buckets_and_snapshots_of_others() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let mut controller = Controller::start(&cluster).await;
    controller.create("own", None).await.unwrap();
    cluster.sh(&format!("bucket create {vol}/foreign"));
    cluster.sh(&format!("bucket link {vol}/own {vol}/link"));
    cluster.sh(&format!("snapshot create {vol}/own monday"));
    cluster.sh(&format!("snapshot create {vol}/own tuesday"));
    cluster.sh(&format!("bucket clone {vol}/own tuesday {vol}/copy"));
    let monday = format!("{vol}/own/monday");
    for name in ["foreign", "link", "copy"] {
        for source in [None, from_snapshot(&monday)] {
            let refusal = controller.create(name, source).await.unwrap_err();
            assert_eq!(refusal.code(), Code::AlreadyExists, "{name}: {refusal}");
        }
        let outcome = controller.delete(&format!("{vol}/{name}")).await;
        assert_eq!(outcome, Err(Code::FailedPrecondition), "{name}");
    }
    let outcome = controller.delete_snapshot(&monday).await;
    assert_eq!(outcome, Err(Code::FailedPrecondition));
}

#[tokio::test]
async fn a_published_volume_outlasts_its_plugin_and_keeps_its_files() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let mut controller = Controller::start(&cluster).await;
    let volume = controller.create("shared", None).await.unwrap();
    let bucket = cluster.mountpoint().join(&vol).join("shared");
    fs::create_dir(bucket.join("old")).unwrap();
    write_durably(&bucket.join("old/file"), b"old").unwrap();
    let private = bucket.join("private");
    write_durably(&private, b"").unwrap();
    let mut setfacl = Command::new("setfacl");
    setfacl.args(["--set", "u::rw,u:7:rw,g::-,m::-,o::-"]);
    assert!(setfacl.arg(&private).status().unwrap().success());
    cluster.sh(&format!(
        "key addacl -a user:without-uid:rw {vol}/shared/old/file"
    ));
    let _store = Listener::start(&cluster, "store.sock", "descriptor-store store.sock");
    let mut plugin = Listener::node(&cluster);
    let mut node = NodeClient::connect(plugin.address()).await.unwrap();
    let [staging, writer, reader] =
        ["staging", "writer", "reader"].map(|it| cluster.scratch().join(it));
    stage(&mut node, &volume, &staging).await;
    for (target, readonly, group) in [(&writer, false, GROUP), (&reader, true, GROUP + 1)] {
        let request = PublishRequest {
            volume_id: volume.volume_id.clone(),
            staging_target_path: text(&staging),
            target_path: text(target),
            volume_capability: Some(capability(&group.to_string())),
            readonly,
            volume_context: volume.volume_context.clone(),
        };
        node.node_publish_volume(request).await.unwrap();
    }
    for (name, bits) in [("", 0o2770), ("old", 0o2770), ("old/file", 0o660)] {
        let found = fs::metadata(writer.join(name)).unwrap();
        assert_eq!((found.gid(), found.mode() & bits), (GROUP, bits), "{name}");
    }
    let acl_of = |path: &Path| {
        let output = Command::new("getfacl").arg("-cn").arg(path).output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    assert!(acl_of(&bucket.join("old/file")).contains("group::rw-"));
    assert!(
        cluster
            .sh(&format!("key getacl {vol}/shared/old/file"))
            .contains("without-uid")
    );
    assert_eq!(
        acl_of(&private),
        "user::rw-\nuser:7:---\ngroup::rw-\nmask::rw-\nother::---\n\n"
    );
    assert_eq!(errno(fs::write(reader.join("new"), "")), Errno::EROFS);

    // Another process holds the file: a new plugin would inherit it from this one, and wait in its close.
    let mut pod = Command::new("sh");
    pod.args(["-c", "exec cat >log"]).current_dir(&writer);
    let mut pod = pod.stdin(Stdio::piped()).spawn().unwrap();
    let mut input = pod.stdin.take().unwrap();
    for (signal, length) in [(Signal::SIGTERM, 4), (Signal::SIGKILL, 8)] {
        input.write_all(b"line").unwrap();
        wait_for(PATIENCE, || match fs::metadata(reader.join("log")) {
            Ok(found) if found.len() == length => Ok(()),
            found => Err(format!("{found:?}")),
        });
        if signal == Signal::SIGKILL {
            // A crash may lose the data that no program has synced.
            let log = fs::File::open(writer.join("log"));
            log.unwrap().sync_all().unwrap();
        }
        plugin.stop(signal);
        plugin = Listener::node(&cluster);
    }
    input.write_all(b"last").unwrap();
    drop(input);
    assert!(pod.wait().unwrap().success());

    let mut node = NodeClient::connect(plugin.address()).await.unwrap();
    remove_volume(&mut node, &volume, &staging, &[&writer, &reader]).await;
    assert_eq!(fs::read(bucket.join("log")).unwrap(), b"linelinelast");
    assert_eq!(fs::read(bucket.join("old/file")).unwrap(), b"old");
}

#[tokio::test]
async fn too_many_copies_and_a_wrong_value_of_a_mount_option_are_refused() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let vol = cluster.volume();
    let mut controller = Controller::start(&cluster).await;
    let refusal = controller.create("three", None).await.unwrap_err();
    assert_eq!(refusal.code(), Code::FailedPrecondition, "{refusal}");
    assert!(refusal.message().contains("needs 3 datanodes"), "{refusal}");
    assert!(!cluster.mountpoint().join(&vol).join("three").exists());

    cluster.sh(&format!("bucket create {vol}/static"));
    let plugin = Listener::node(&cluster);
    let mut node = NodeClient::connect(plugin.address()).await.unwrap();
    let mut wrong = capability("");
    wrong.mount.as_mut().unwrap().mount_flags = vec!["threads=many".to_owned()];
    let request = StageRequest {
        volume_id: format!("{vol}/static"),
        staging_target_path: text(&cluster.scratch().join("staging")),
        volume_capability: Some(wrong),
        ..StageRequest::default()
    };
    let refusal = node.node_stage_volume(request).await.unwrap_err();
    assert_eq!(refusal.code(), Code::InvalidArgument, "{refusal}");
}

#[tokio::test]
async fn root_in_a_pod_neither_takes_nor_deletes_snapshots() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let mut controller = Controller::start(&cluster).await;
    let volume = controller.create("shared", None).await.unwrap();
    cluster.sh(&format!("snapshot create {vol}/shared monday"));
    let _store = Listener::start(&cluster, "store.sock", "descriptor-store store.sock");
    let plugin = Listener::node(&cluster);
    let mut node = NodeClient::connect(plugin.address()).await.unwrap();
    let staging = cluster.scratch().join("staging");
    stage(&mut node, &volume, &staging).await;
    let [monday, tuesday] = ["monday", "tuesday"].map(|it| staging.join(".snapshot").join(it));
    assert_eq!(errno(fs::create_dir(tuesday)), Errno::EROFS);
    assert_eq!(errno(fs::remove_dir(&monday)), Errno::EROFS);
    assert!(monday.is_dir());
    remove_volume(&mut node, &volume, &staging, &[]).await;
}

/// Returns a process and its descendants.
pub(crate) fn family(pid: u32) -> Vec<u32> {
    let mut all = vec![pid];
    for child in of_threads(pid, "children").split_whitespace() {
        all.extend(family(child.parse().unwrap()));
    }
    all
}

pub(crate) async fn stage(node: &mut NodeClient<Channel>, volume: &Volume, staging: &Path) {
    let request = StageRequest {
        volume_id: volume.volume_id.clone(),
        staging_target_path: text(staging),
        volume_capability: Some(capability("")),
        volume_context: volume.volume_context.clone(),
    };
    node.node_stage_volume(request).await.unwrap();
}

pub(crate) async fn remove_volume(
    node: &mut NodeClient<Channel>,
    volume: &Volume,
    staging: &Path,
    targets: &[&Path],
) {
    let unstage = UnstageRequest {
        volume_id: volume.volume_id.clone(),
        staging_target_path: text(staging),
    };
    for target in targets {
        let request = StatsRequest {
            volume_id: volume.volume_id.clone(),
            volume_path: text(target),
        };
        let stats = node.node_get_volume_stats(request).await.unwrap();
        assert_eq!(stats.into_inner().usage[0].total, MIB);
        let refusal = node.node_unstage_volume(unstage.clone()).await.unwrap_err();
        assert_eq!(refusal.code(), Code::FailedPrecondition, "{refusal}");
        let request = UnpublishRequest {
            volume_id: volume.volume_id.clone(),
            target_path: text(target),
        };
        node.node_unpublish_volume(request).await.unwrap();
        assert!(!target.exists());
    }
    node.node_unstage_volume(unstage).await.unwrap();
    assert!(!is_mounted(staging));
}
