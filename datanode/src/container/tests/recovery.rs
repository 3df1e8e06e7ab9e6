//! Restarts, power cuts and failed fsyncs.

use ozone_disk::{FaultyDisk, PowerCut};

use super::*;

#[test]
fn only_committed_data_survives_a_restart() {
    let mut fixture = Fixture::real();
    let bytes = data(4_000, 1);
    {
        let container = fixture.container();
        put(&container, 7, 1, 0, &bytes);
        let junk = data(900, 3);
        container
            .write_chunk(7, &chunk_of(4_000, &junk), &junk)
            .unwrap();
    }
    fixture.restart();
    let container = fixture.container();
    assert_eq!(read(&container, 7, (0, None)).unwrap(), bytes);
    let more = data(100, 4);
    put(&container, 7, 2, 4_000, &more);
    assert_eq!(
        std::fs::metadata(block_file(&fixture, 7)).unwrap().len(),
        4_100
    );
    assert_eq!(
        read(&container, 7, (0, None)).unwrap(),
        [bytes, more].concat()
    );
}

#[test]
fn synced_data_survives_any_power_cut() {
    for seed in 0..20 {
        let faulty = FaultyDisk::with_power_cuts(Arc::new(RealDisk));
        let mut fixture = Fixture::new(faulty.clone());
        let bytes = data(9_000, 1);
        {
            let container = fixture.container();
            let chunk = chunk_of(0, &bytes);
            container.write_chunk(7, &chunk, &bytes).unwrap();
            let data_status = container.check_data(7, &expected(&chunk), true).unwrap();
            assert_eq!(data_status, DataStatus::Present);
            container.commit(&commit(7, 1, &[chunk])).unwrap();
            let lazy = data(5_000, 2);
            container
                .write_chunk(7, &chunk_of(9_000, &lazy), &lazy)
                .unwrap();
        }
        let cut = if seed == 0 {
            PowerCut::Clean
        } else {
            PowerCut::Random(seed)
        };
        fixture.crash(|| faulty.crash(cut).unwrap());
        let container = fixture.container();
        assert_eq!(
            read(&container, 7, (0, None)).unwrap(),
            bytes,
            "seed {seed}"
        );
    }
}

#[test]
fn a_failed_fsync_fails_the_volume() {
    let faulty = FaultyDisk::new(Arc::new(RealDisk));
    let fixture = Fixture::new(faulty.clone());
    let container = fixture.container();
    let bytes = data(2_000, 1);
    let chunk = chunk_of(0, &bytes);
    container.write_chunk(7, &chunk, &bytes).unwrap();
    faulty.fail_sync(1);
    assert_eq!(
        container
            .check_data(7, &expected(&chunk), true)
            .unwrap_err()
            .code,
        Code::IoException
    );
    assert!(
        container.check_data(7, &expected(&chunk), true).is_err(),
        "a later fsync proves nothing"
    );
    assert!(container.volume().failure().is_some());
    assert_eq!(container.report().state(), ReplicaState::ReplicaUnhealthy);
}

#[test]
fn a_damaged_descriptor_affects_only_its_container() {
    let mut fixture = Fixture::real();
    put(&fixture.container(), 7, 1, 0, &data(10, 1));
    let other = NewContainer {
        id: 2,
        pipeline_id: "p".into(),
        node_id: "n".into(),
        max_size: 1,
        required_space: 1,
        unit: None,
    };
    fixture
        .set
        .create(fixture.volumes.as_ref().unwrap(), &other)
        .unwrap();
    let path = crate::storage_dirs::descriptor_path(&fixture.container().dir, 1);
    std::fs::write(&path, "garbage").unwrap();
    fixture.restart();
    assert_eq!(fixture.set.get(1).unwrap().state(), State::Unhealthy);
    assert_eq!(fixture.set.get(2).unwrap().state(), State::Open);
    assert_eq!(
        fixture
            .set
            .get(1)
            .unwrap()
            .check_writable()
            .unwrap_err()
            .code,
        Code::ContainerUnhealthy
    );
}

#[test]
fn partially_created_containers_are_removed_at_startup() {
    let mut fixture = Fixture::real();
    let dir = fixture.container().volume.layout().container(600);
    std::fs::create_dir_all(dir.join("metadata")).unwrap();
    fixture.restart();
    assert!(fixture.set.find(600).is_none());
    assert!(!dir.exists());
}

#[test]
fn of_two_replicas_on_one_datanode_the_stale_one_is_kept_until_the_other_is_verified() {
    let (here, returning) = (Fixture::real(), Fixture::real());
    let (stale, closed) = (here.container(), returning.container());
    closed.close(State::Closed).unwrap();
    here.set
        .adopt(load_volume(closed.volume()).unwrap().remove(0));
    assert_eq!(here.set.get(1).unwrap().dir, closed.dir);
    here.set.review_duplicates(stale.volume()).unwrap();
    assert!(stale.dir.exists());
    here.set.erase_duplicates(&here.container()).unwrap();
    assert!(closed.dir.exists() && !stale.dir.exists());
}

#[test]
fn a_container_whose_directory_is_gone_is_no_longer_reported() {
    let fixture = Fixture::real();
    let container = fixture.container();
    std::fs::remove_dir(container.dir.join("chunks")).unwrap();
    fixture.set.remove_vanished(container.volume(), 0, 1);
    assert_eq!(container.state(), State::Unhealthy);
    std::fs::remove_dir_all(&container.dir).unwrap();
    container.volume().set_draining(true).unwrap();
    let left = || container.volume().report(0).drain.unwrap().containers;
    assert_eq!(left(), 1);
    fixture.set.remove_vanished(container.volume(), 0, 1);
    assert!(fixture.set.report_all().is_empty());
    assert_eq!(left(), 0);
}
