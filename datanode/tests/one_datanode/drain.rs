//! The drain of a disk whose container has a second replica on the datanode. The scanner is off.

use ozone_model::Scheme;
use ozone_proto::scm::command::Body;
use ozone_proto::scm::{CloseContainer, CreateUnit, DrainDisk};

use crate::common::{FakeScm, find, start, until};

/// Puts `units` of one container on the first disks, and drains one. Returns the disks with a replica, and the obstacle.
async fn drain(units: [u32; 2], disks: usize, drained: usize) -> (Vec<usize>, String) {
    let (dir, scm) = (tempfile::tempdir().unwrap(), FakeScm::start().await);
    let paths = Vec::from_iter((0..disks).map(|n| format!("{}/disk{n}", dir.path().display())));
    let settings = |disks| {
        [
            ("hdds.datanode.dir", disks),
            ("hdds.container.scrub.enabled", "false"),
        ]
    };
    let (pipeline, all) = (uuid::Uuid::new_v4().to_string(), paths.join(","));
    start(&scm, dir.path(), &settings(all.as_str()))
        .await
        .shutdown()
        .await;
    for (replica_index, path) in units.into_iter().zip(&paths) {
        let datanode = start(&scm, dir.path(), &settings(path.as_str())).await;
        let create = CreateUnit {
            container_id: 1,
            pipeline_id: pipeline.clone(),
            replica_index,
            scheme: Some(Scheme::RS_3_2.into()),
        };
        let close = CloseContainer {
            container_id: 1,
            pipeline_id: pipeline.clone(),
            force: true,
        };
        scm.execute(datanode.uuid(), Body::CreateUnit(create)).await;
        scm.execute(datanode.uuid(), Body::CloseContainer(close))
            .await;
        datanode.shutdown().await;
    }
    let holders =
        || Vec::from_iter((0..disks).filter(|n| find(paths[*n].as_ref(), "1.container").is_some()));
    let datanode = start(&scm, dir.path(), &settings(all.as_str())).await;
    scm.heartbeats(2).await;
    assert_eq!(holders(), [0, 1]);
    let report = || scm.storage(datanode.uuid()).remove(drained);
    let command = DrainDisk {
        storage_uuid: report().storage_uuid,
        cancel: false,
    };
    scm.execute(datanode.uuid(), Body::DrainDisk(command)).await;
    let end = until("the end of the drain", async || {
        scm.heartbeats(1).await;
        report()
            .drain
            .filter(|it| it.containers == 0 || !it.obstacle.is_empty())
    })
    .await;
    datanode.containers().get(1).unwrap();
    (holders(), end.obstacle)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_leaves_one_of_two_equal_replicas() {
    let (first, second) = tokio::join!(drain([1, 1], 2, 0), drain([1, 1], 2, 1));
    assert_eq!(first, (vec![1], String::new()));
    assert_eq!(second, (vec![0], String::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_keeps_both_units_of_a_stripe() {
    let (first, second) = tokio::join!(drain([1, 2], 3, 0), drain([1, 2], 3, 1));
    assert_eq!(first, (vec![1, 2], String::new()));
    assert_eq!(second, (vec![0, 2], String::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_names_the_remedy_if_no_disk_can_take_a_unit() {
    let (first, second) = tokio::join!(drain([1, 2], 2, 0), drain([1, 2], 2, 1));
    assert_eq!([first.0, second.0], [[0, 1]; 2]);
    let both = first.1 + &second.1;
    assert!(
        both.contains("add a disk") && both.contains("fsck --deep"),
        "{both}"
    );
}
