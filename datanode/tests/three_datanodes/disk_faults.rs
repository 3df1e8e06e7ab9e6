//! Acknowledged blocks keep their replica count when a disk of one member stalls, fails or goes missing.

use std::path::Path;
use std::sync::Arc;

use ozone_datanode::{DatanodeOptions, DatanodeServer};
use ozone_disk::{Disk, FaultyDisk, RealDisk};
use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::scm::command::Body;
use ozone_proto::scm::{ClosePipeline, ReplicaState};
use uuid::Uuid;

use crate::common::client::BlockWriter;
use crate::common::{FakeScm, StalledDisk, config, data, start, start_with, until};
use crate::fixture::Fixture;

/// Starts a datanode with two data directories, of which one may fail.
async fn start_with_two(scm: &FakeScm, dir: &Path, disk: Arc<dyn Disk>) -> DatanodeServer {
    let dirs = format!("{0}/data-1,{0}/data-2", dir.display());
    let settings = [("hdds.datanode.dir", dirs.as_str())];
    let mut options = DatanodeOptions::new(config(dir, &settings));
    options.scm = vec![scm.address()];
    options.disk = disk;
    start_with(options).await
}

/// Starts three datanodes and returns a follower with two data directories.
async fn with_follower(disk: Arc<dyn Disk>) -> (Fixture, Uuid) {
    with_member(disk, false).await
}

async fn with_member(disk: Arc<dyn Disk>, leads: bool) -> (Fixture, Uuid) {
    loop {
        let start_one = async |scm: &FakeScm, dir: &Path, number: usize| match number {
            0 => start_with_two(scm, dir, disk.clone()).await,
            _ => start(scm, dir, &[]).await,
        };
        let fixture = Fixture::with_starter(start_one).await;
        let member = fixture.members[0];
        if (fixture.leader == member) == leads {
            return (fixture, member);
        }
    }
}

/// Commits a block whose data is sent only to `members`.
async fn store(fixture: &Fixture, members: &[Uuid], block: (i64, i64)) -> BlockWriter {
    let mut writer = BlockWriter::new(block.0, block.1);
    let mut head = fixture.client(members[0]).await;
    let bytes = data(10_000, block.1 as u64);
    let rest = fixture.details(&members[1..]);
    writer.chunk(&mut head, &rest, &bytes).await;
    until("a commit", async || {
        let leader = fixture.scm.leader(&fixture.pipeline, members).await;
        writer.commit(&mut fixture.client(leader).await).await.ok()
    })
    .await;
    writer
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_stalled_disk_transfers_leadership() {
    let disk = FaultyDisk::new(Arc::new(RealDisk));
    let (fixture, leader) = with_member(disk.clone(), true).await;
    let others = fixture.others(leader);
    let mut block = BlockWriter::new(1, 1);
    let mut head = fixture.client(others[0]).await;
    let rest = fixture.details(&others[1..]);
    block.chunk(&mut head, &rest, &data(10_000, 1)).await;
    let stalled = StalledDisk::new(&disk);
    let mut client = fixture.client(leader).await;
    let refused = block.commit(&mut client).await.unwrap_err();
    assert_eq!(refused.0, Code::PipelineNotLeader, "{}", refused.1);
    until("a commit by another leader", async || {
        for member in &others {
            let mut client = fixture.client(*member).await;
            if block.commit(&mut client).await.is_ok() {
                return Some(());
            }
        }
        None
    })
    .await;
    drop(stalled);
    assert!(fixture.read(leader, block.block).await == block.written);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_apply_error_on_a_healthy_volume_stops_the_pipeline_even_if_another_volume_failed() {
    let (fixture, follower) = with_follower(Arc::new(RealDisk)).await;
    let others = fixture.others(follower);
    let first = store(&fixture, &fixture.members, (1, 1)).await;
    fixture.read(follower, first.block).await;
    let containers = fixture.datanodes[&follower].containers();
    let container = containers.find(1).unwrap();
    let failed = container.volume();
    failed.fail("test");
    // Put a file where the healthy volume would create the next container.
    let path = failed.layout().container(2);
    let path = path.strip_prefix(failed.dir()).unwrap();
    let dirs = ["data-1", "data-2"].map(|name| fixture.dirs[&follower].path().join(name));
    let good = dirs.iter().find(|dir| *dir != failed.dir()).unwrap();
    let obstacle = good.join(path);
    std::fs::create_dir_all(obstacle.parent().unwrap()).unwrap();
    std::fs::write(&obstacle, b"").unwrap();
    store(&fixture, &others, (2, 1)).await;
    let action = fixture.scm.action(follower).await;
    assert_eq!(action.pipeline_id, fixture.pipeline);
    assert!(!action.can_wait, "{}", action.reason);
    std::fs::remove_file(&obstacle).unwrap();
    store(&fixture, &others, (2, 2)).await;
    assert!(
        containers.find(2).is_none(),
        "the replica would have a hole"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_disk_catches_up_on_missed_commits() {
    let (mut fixture, follower) = with_follower(Arc::new(RealDisk)).await;
    let others = fixture.others(follower);
    let mut blocks = vec![store(&fixture, &fixture.members, (1, 1)).await];
    fixture.read(follower, blocks[0].block).await;
    let container = fixture.datanodes[&follower].containers().find(1).unwrap();
    let away = container.volume().dir().to_owned();
    drop(container);
    let aside = away.with_extension("aside");

    restart(&mut fixture, follower, || {
        std::fs::rename(&away, &aside).unwrap();
        std::fs::write(&away, b"no directory").unwrap();
    })
    .await;
    blocks.push(store(&fixture, &others, (1, 2)).await);
    // Once this block is readable, all earlier entries have been applied.
    let after = store(&fixture, &fixture.members, (2, 1)).await;
    fixture.read(follower, after.block).await;

    restart(&mut fixture, follower, || {
        std::fs::remove_file(&away).unwrap();
        std::fs::rename(&aside, &away).unwrap();
    })
    .await;
    blocks.push(store(&fixture, &others, (1, 3)).await);
    for block in &blocks {
        assert!(fixture.read(follower, block.block).await == block.written);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_returns_to_a_running_datanode_hides_no_missed_commit() {
    let (mut fixture, follower) = with_follower(Arc::new(RealDisk)).await;
    let others = fixture.others(follower);
    let first = store(&fixture, &fixture.members, (1, 1)).await;
    fixture.read(follower, first.block).await;
    let container = fixture.datanodes[&follower].containers().find(1).unwrap();
    let (away, bcsid) = (
        container.volume().dir().to_owned(),
        container.counters().bcsid,
    );
    drop(container);
    let (aside, target) = (away.with_extension("aside"), away.with_extension("target"));
    restart(&mut fixture, follower, || {
        std::fs::rename(&away, &aside).unwrap();
        std::os::unix::fs::symlink(&target, &away).unwrap();
    })
    .await;
    store(&fixture, &others, (1, 2)).await;
    std::fs::rename(&aside, &target).unwrap();
    fixture.read(follower, first.block).await;
    store(&fixture, &others, (1, 3)).await;
    let after = store(&fixture, &others, (2, 1)).await;
    fixture.read(follower, after.block).await;
    let report = fixture.datanodes[&follower]
        .containers()
        .find(1)
        .unwrap()
        .report();
    assert_eq!(
        (report.state(), report.bcsid),
        (ReplicaState::ReplicaQuasiClosed, bcsid)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_is_mounted_late_gets_the_commits_that_only_the_log_had() {
    let (mut fixture, follower) = with_follower(Arc::new(RealDisk)).await;
    let first = store(&fixture, &fixture.members, (1, 1)).await;
    fixture.read(follower, first.block).await;
    let container = fixture.datanodes[&follower].containers().find(1).unwrap();
    let (away, db) = (
        container.volume().dir().to_owned(),
        container.volume().layout().db(),
    );
    drop(container);
    let [aside, target, old_db] = ["aside", "target", "db"].map(|it| away.with_extension(it));
    restart(&mut fixture, follower, || {
        let mut copy = std::process::Command::new("cp");
        assert!(
            copy.arg("-a")
                .args([&db, &old_db])
                .status()
                .unwrap()
                .success()
        );
    })
    .await;
    let second = store(&fixture, &fixture.others(follower), (1, 2)).await;
    fixture.read(follower, second.block).await;

    // As after a power cut, the database lacks the last commit.
    restart(&mut fixture, follower, || {
        std::fs::remove_dir_all(&db).unwrap();
        std::fs::rename(&old_db, &db).unwrap();
        std::fs::rename(&away, &aside).unwrap();
        std::os::unix::fs::symlink(&target, &away).unwrap();
    })
    .await;
    until("the removal of the log", async || {
        let pipeline_id = fixture.pipeline.clone();
        let close = Body::ClosePipeline(ClosePipeline { pipeline_id });
        fixture
            .scm
            .execute(follower, close)
            .await
            .success
            .then_some(())
    })
    .await;
    for other in fixture.others(follower) {
        fixture.datanodes.remove(&other).unwrap().shutdown().await;
    }
    std::fs::rename(&aside, &target).unwrap();
    assert!(fixture.read(follower, second.block).await == second.written);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_has_lost_its_metadata_serves_its_data_but_never_votes_again() {
    let (mut fixture, follower) = with_follower(Arc::new(RealDisk)).await;
    let block = store(&fixture, &fixture.members, (1, 1)).await;
    fixture.read(follower, block.block).await;
    let meta = fixture.dirs[&follower].path().join("meta");
    restart(&mut fixture, follower, || {
        std::fs::remove_dir_all(&meta).unwrap()
    })
    .await;
    assert_eq!(
        fixture.scm.action(follower).await.pipeline_id,
        fixture.pipeline
    );
    assert!(fixture.read(follower, block.block).await == block.written);
    fixture.scm.heartbeats(30).await;
    assert!(!meta.join("datanode/ratis").join(&fixture.pipeline).exists());
}

/// Shuts a datanode down gracefully, runs `meanwhile` and restarts the datanode.
async fn restart(fixture: &mut Fixture, member: Uuid, meanwhile: impl FnOnce()) {
    fixture.datanodes.remove(&member).unwrap().shutdown().await;
    meanwhile();
    let dir = fixture.dirs[&member].path();
    let datanode = start_with_two(&fixture.scm, dir, Arc::new(RealDisk)).await;
    fixture.datanodes.insert(member, datanode);
    fixture
        .scm
        .send_pipeline(&fixture.pipeline, &fixture.members);
}
