//! Creating, importing and closing containers.

use ozone_disk::FaultyDisk;
use ozone_proto::scm::{ImportBlock, ImportHeader};

use super::*;

#[test]
fn closing_drops_uncommitted_data() {
    let mut fixture = Fixture::real();
    let bytes = data(3_000, 1);
    {
        let container = fixture.container();
        put(&container, 7, 1, 0, &bytes);
        container
            .write_chunk(7, &chunk_of(3_000, b"junk"), b"junk")
            .unwrap();
        container
            .write_chunk(9, &chunk_of(0, b"junk"), b"junk")
            .unwrap();
        container.begin_close().unwrap();
        let refused = container
            .write_chunk(9, &chunk_of(4, b"more"), b"more")
            .unwrap_err();
        assert_eq!(refused.code, Code::ContainerNotOpen);
        container.close(State::Closed).unwrap();
        container.close(State::Closed).unwrap();
        let late = commit(9, 2, &[chunk_of(0, b"junk")]);
        assert_eq!(
            container.commit(&late).unwrap_err().code,
            Code::ContainerNotOpen
        );
    }
    assert_eq!(
        std::fs::metadata(block_file(&fixture, 7)).unwrap().len(),
        3_000
    );
    assert!(!block_file(&fixture, 9).exists());
    fixture.restart();
    assert_eq!(fixture.container().state(), State::Closed);
}

#[test]
fn container_creation_fails_on_a_full_disk() {
    let faulty = FaultyDisk::new(Arc::new(RealDisk));
    let fixture = Fixture::new(faulty.clone());
    faulty.limit_free_space(Some(150));
    let new = NewContainer {
        id: 3,
        pipeline_id: "p".into(),
        node_id: "n".into(),
        max_size: 1,
        required_space: 1,
        unit: None,
    };
    let error = fixture
        .set
        .create(fixture.volumes.as_ref().unwrap(), &new)
        .unwrap_err();
    assert_eq!(error.code, Code::DiskOutOfSpace, "{error}");
    faulty.limit_free_space(None);
    assert!(fixture.set.find(3).is_none());
    fixture
        .set
        .create(fixture.volumes.as_ref().unwrap(), &new)
        .unwrap();
}

#[test]
fn an_invalid_import_is_rejected() {
    let fixture = Fixture::real();
    let volume = fixture.container().volume().clone();
    let header = |container_id| ImportHeader {
        container_id,
        state: "CLOSED".to_owned(),
        ..ImportHeader::default()
    };
    for id in [0, -1, i64::MIN] {
        let error = ContainerImport::begin(volume.clone(), &header(id)).unwrap_err();
        assert_eq!(error.code, Code::MalformedRequest);
    }
    let block = |local_id, offset| ImportBlock {
        local_id,
        size: 2_000,
        chunks: vec![chunk_of(offset, &data(2_000, 1)).to_stored()],
        ..ImportBlock::default()
    };
    let mut incoming = ContainerImport::begin(volume, &header(i64::MAX)).unwrap();
    for bad in [
        block(-1, 0),
        block(5, 1),
        block(5, i64::MAX as u64),
        block(5, u64::MAX),
    ] {
        let error = incoming.block(&bad).unwrap_err();
        assert_eq!(error.code, Code::MalformedRequest, "{bad:?}");
    }
    incoming.block(&block(i64::MAX, 0)).unwrap();
}

#[test]
fn a_transition_that_loses_a_race_with_close_keeps_the_container_closed() {
    let mut fixture = Fixture::real();
    fixture.container().close(State::Closed).unwrap();
    // The second half of a `begin_close` or a quasi-close that saw the container open.
    for stale in [State::Closing, State::QuasiClosed] {
        fixture.container().advance_state(stale).unwrap();
        assert_eq!(fixture.container().state(), State::Closed);
    }
    fixture.restart();
    assert_eq!(fixture.container().state(), State::Closed);
}

#[test]
fn old_changes_give_way_to_a_full_report() {
    let set = crate::container::ContainerSet::default();
    (0..20_000).for_each(|id| set.mark_changed(id));
    assert!(set.changes_since(0).0.len() < 20_000 && set.has_forgotten_changes(0));
    assert!(!set.has_forgotten_changes(15_000));
    assert_eq!(set.changes_since(15_000).0.len(), 5_000);
}

#[test]
fn commits_after_a_finalization_are_stored_but_late_also_after_a_restart() {
    let append = |container: &Container, offset: u64, bcsid| {
        let chunk = chunk_of(offset, b"bytes");
        container.write_chunk(7, &chunk, b"bytes").unwrap();
        let commit = Commit {
            local: 7,
            size: offset + 5,
            flags: 0,
            chunks: vec![chunk],
            bcsid,
        };
        let done = container.commit(&commit).unwrap();
        (done.length, done.late)
    };
    let mut fixture = Fixture::real();
    assert_eq!(append(&fixture.container(), 0, 1), (5, false));
    let finalize = Commit {
        local: 7,
        size: 0,
        flags: crate::rows::BlockRow::FINALIZED,
        chunks: Vec::new(),
        bcsid: 2,
    };
    assert_eq!(fixture.container().commit(&finalize).unwrap().length, 5);
    assert_eq!(append(&fixture.container(), 5, 3), (10, true));
    fixture.restart();
    assert_eq!(append(&fixture.container(), 10, 4), (15, true));
}

#[test]
fn an_interrupted_import_keeps_only_matching_chunks_and_expires() {
    let fixture = Fixture::real();
    let volume = fixture.container().volume().clone();
    let header = ImportHeader {
        container_id: 99,
        state: "CLOSED".to_owned(),
        ..ImportHeader::default()
    };
    let begin = |second_seed| {
        let chunks = [(0, 1), (2_000, second_seed)]
            .map(|(at, seed)| chunk_of(at, &data(2_000, seed)).to_stored());
        let block = ImportBlock {
            local_id: 5,
            size: 4_000,
            chunks: chunks.to_vec(),
            ..ImportBlock::default()
        };
        let mut incoming = ContainerImport::begin(volume.clone(), &header).unwrap();
        incoming.block(&block).unwrap();
        incoming
    };
    begin(1).data(&data(2_000, 1).repeat(2).into()).unwrap();
    let mut resumed = begin(2);
    resumed.keep_chunk().unwrap();
    resumed.keep_chunk().unwrap_err();
    for (hours, kept) in [(0, Some(&2_000)), (2, None)] {
        let now = std::time::SystemTime::now() + std::time::Duration::from_secs(hours * 3600);
        ContainerImport::expire(&Arc::default(), &volume, now).unwrap();
        assert_eq!(ContainerImport::kept_files(&volume, 99).get(&5), kept);
    }
}
