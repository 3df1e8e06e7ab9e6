//! Members that start with a damaged pipeline log.

use std::path::{Path, PathBuf};

use ozone_proto::scm::command::Body;
use ozone_proto::scm::{CloseContainer, ClosePipeline};

use crate::common::{http, start, until};
use crate::fixture::Fixture;

/// Finds the directory `name` anywhere under `dir`.
pub(crate) fn find(dir: &Path, name: &str) -> Option<PathBuf> {
    let entries = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap());
    let dirs: Vec<_> = entries.map(|e| e.path()).filter(|p| p.is_dir()).collect();
    let found = dirs.iter().find(|dir| dir.ends_with(name)).cloned();
    found.or_else(|| dirs.iter().find_map(|dir| find(dir, name)))
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let (path, to) = (
            entry.as_ref().unwrap().path(),
            to.join(entry.unwrap().file_name()),
        );
        match path.is_dir() {
            true => copy(&path, &to),
            false => drop(std::fs::copy(path, to).unwrap()),
        }
    }
}

fn corrupt(dir: &Path) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => corrupt(&path),
            false => std::fs::write(path, [0xff; 200]).unwrap(),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pipeline_that_cannot_be_reopened_is_reported_to_scm() {
    let mut fixture = Fixture::new(&[]).await;
    let member = fixture.others(fixture.leader)[0];
    fixture.datanodes.remove(&member).unwrap().shutdown().await;
    let dir = fixture.dirs[&member].path().to_owned();
    let log = find(&dir.join("meta"), &fixture.pipeline).unwrap();
    corrupt(&log);
    let datanode = start(&fixture.scm, &dir, &[]).await;
    let action = fixture.scm.action(member).await;
    assert_eq!(action.pipeline_id, fixture.pipeline);
    assert!(!action.can_wait, "{}", action.reason);
    let text = http(&datanode, "/health").await;
    assert!(
        text.starts_with("HTTP/1.1 503") && text.contains("cannot be reopened"),
        "{text}"
    );
    let close = Body::ClosePipeline(ClosePipeline {
        pipeline_id: fixture.pipeline.clone(),
    });
    let closed = fixture.scm.execute(member, close).await;
    assert!(closed.success, "{}", closed.message);
    assert!(log.exists(), "the log is kept for manual repair");
    let text = http(&datanode, "/health").await;
    assert!(text.starts_with("HTTP/1.1 200"), "{text}");
    datanode.shutdown().await;
    let datanode = start(&fixture.scm, &dir, &[]).await;
    assert!(datanode.pipeline_failures().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unused_pipeline_of_one_member_is_given_up_with_its_log() {
    let mut fixture = Fixture::new(&[]).await;
    let member = fixture.leader;
    let (pipeline, _) = fixture.scm.pipeline(&[member]).await;
    fixture.datanodes.remove(&member).unwrap().shutdown().await;
    let dir = fixture.dirs[&member].path().to_owned();
    corrupt(&find(&dir.join("meta"), &pipeline).unwrap());
    let datanode = start(&fixture.scm, &dir, &[]).await;
    let pipeline_id = fixture.scm.action(member).await.pipeline_id;
    assert_eq!(pipeline_id, pipeline);
    let close = Body::ClosePipeline(ClosePipeline { pipeline_id });
    let closed = fixture.scm.execute(member, close).await;
    assert!(closed.success, "{}", closed.message);
    assert!(datanode.pipeline_failures().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_container_stays_open_until_its_only_log_is_repaired() {
    let mut fixture = Fixture::new(&[]).await;
    let member = fixture.leader;
    (fixture.pipeline, _) = fixture.scm.pipeline(&[member]).await;
    fixture.client(member).await.store((1, 7), &[3; 5000]).await;
    fixture.datanodes.remove(&member).unwrap().shutdown().await;
    let dir = fixture.dirs[&member].path().to_owned();
    let log = find(&dir.join("meta"), &fixture.pipeline).unwrap();
    let aside = dir.join("aside");
    copy(&log, &aside);
    corrupt(&log);
    let close = CloseContainer {
        container_id: 1,
        pipeline_id: fixture.pipeline.clone(),
        force: true,
    };
    let datanode = start(&fixture.scm, &dir, &[]).await;
    let refused = fixture
        .scm
        .execute(member, Body::CloseContainer(close.clone()));
    let refused = refused.await;
    assert!(!refused.success && refused.message.contains("log of pipeline"));
    datanode.shutdown().await;
    std::fs::remove_dir_all(&log).unwrap();
    copy(&aside, &log);
    let _datanode = start(&fixture.scm, &dir, &[]).await;
    until("a closed container", async || {
        let closed = fixture
            .scm
            .execute(member, Body::CloseContainer(close.clone()));
        closed.await.success.then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_in_an_older_format_stops_the_datanode_from_starting() {
    use ozone_datanode::{DatanodeOptions, DatanodeServer, StartError};

    let mut fixture = Fixture::new(&[]).await;
    let member = fixture.leader;
    fixture.datanodes.remove(&member).unwrap().shutdown().await;
    let dir = fixture.dirs[&member].path();
    let log = find(&dir.join("meta"), &fixture.pipeline).unwrap();
    let meta = log.join("current/raft-meta");
    let crc = ozone_common::checksum::crc32c(b"version=1\n");
    let old = format!("version=1\ncrc32c={crc:08x}\n");
    std::fs::write(&meta, &old).unwrap();
    let mut options = DatanodeOptions::new(crate::common::config(dir, &[]));
    options.scm = vec![fixture.scm.address()];
    let error = until(
        "the database lock is released",
        async || match DatanodeServer::start(options.clone()).await {
            Err(StartError::OpenDatabase {
                error: ozone_kv::KvError::InUse { .. },
                ..
            }) => None,
            Err(error) => Some(error.to_string()),
            Ok(_) => panic!("the datanode started"),
        },
    )
    .await;
    assert!(error.contains("format version 1"), "{error}");
    assert_eq!(std::fs::read_to_string(&meta).unwrap(), old);
}
