//! The switch of a replica to its copy on another volume.

use ozone_proto::scm::ImportHeader;

use super::*;

/// Returns two volumes with the same closed container, and a set that has the first.
fn twins() -> ([Fixture; 2], Arc<ContainerSet>) {
    let disks = [Fixture::real(), Fixture::real()];
    for disk in &disks {
        put(&disk.container(), 5, 1, 0, &data(2048, 1));
        disk.container().close(State::Closed).unwrap();
    }
    let set = Arc::new(ContainerSet::default());
    set.adopt(stored(&disks[0]).unwrap());
    (disks, set)
}

fn stored(disk: &Fixture) -> Option<Container> {
    load_volume(disk.container().volume()).unwrap().pop()
}

#[test]
fn a_request_that_holds_the_original_still_reads_and_loses_no_deletion() {
    let ([old, new], set) = twins();
    let (held, moving) = (
        set.get(1).unwrap(),
        set.begin_move(set.get(1).unwrap(), new.container().volume())
            .unwrap(),
    );
    moving.switch_to(stored(&new).unwrap()).unwrap();
    assert!(moving.is_original_in_use());
    assert_eq!(read(&held, 5, (0, None)).unwrap(), data(2048, 1));
    moving.erase_original().unwrap();
    assert!(stored(&old).is_none());
    assert_eq!(
        held.delete_blocks(1, &[5]).unwrap_err().code,
        Code::InvalidContainerState
    );
    assert_eq!(set.get(1).unwrap().delete_blocks(1, &[5]).unwrap(), 2048);
}

/// Begins a drain of a disk whose fixture holds no container any longer. Returns a reader of its count.
fn drain(disk: &mut Fixture) -> impl Fn() -> u64 + use<> {
    disk.set = ContainerSet::default();
    let volume = disk.volumes.as_ref().unwrap().choose(0).unwrap();
    volume.set_draining(true).unwrap();
    move || volume.report(0).drain.unwrap().containers
}

#[test]
fn a_disk_is_not_drained_until_the_original_of_its_last_move_is_erased() {
    let ([mut old, new], set) = twins();
    let left = drain(&mut old);
    let (_held, moving) = (
        set.get(1).unwrap(),
        set.begin_move(set.get(1).unwrap(), new.container().volume())
            .unwrap(),
    );
    moving.switch_to(stored(&new).unwrap()).unwrap();
    assert_eq!(left(), 1);
    moving.erase_original().unwrap();
    assert_eq!(left(), 0);
}

#[test]
fn a_disk_is_not_drained_while_it_has_a_duplicate() {
    let ([_old, mut new], set) = twins();
    set.adopt(stored(&new).unwrap());
    let left = drain(&mut new);
    assert_eq!(left(), 1);
    set.erase_duplicates(&set.get(1).unwrap()).unwrap();
    assert_eq!(left(), 0);
}

#[test]
fn a_drain_waits_for_an_earlier_import_and_refuses_a_later_one() {
    let mut disk = Fixture::real();
    let volume = disk.volumes.as_ref().unwrap().choose(0).unwrap();
    let begin = |container_id| {
        let header = ImportHeader {
            container_id,
            state: State::Closed.name().to_owned(),
            ..ImportHeader::default()
        };
        ContainerImport::begin(volume.clone(), &header)
    };
    let import = begin(1).unwrap();
    let left = drain(&mut disk);
    assert_eq!(left(), 1);
    begin(2).unwrap_err();
    let _imported = import.finish().unwrap();
    assert_eq!(left(), 1);
}

#[test]
fn a_container_that_is_deleted_during_its_move_does_not_return() {
    let ([_old, new], set) = twins();
    let moving = set
        .begin_move(set.get(1).unwrap(), new.container().volume())
        .unwrap();
    set.delete(1, true).unwrap();
    moving.switch_to(stored(&new).unwrap()).unwrap_err();
    assert!(set.find(1).is_none() && stored(&new).is_none());
}

#[test]
fn the_duplicate_of_an_interrupted_move_is_resolved_before_the_next() {
    let ([_old, new], set) = twins();
    set.adopt(stored(&new).unwrap());
    assert!(
        set.begin_move(set.get(1).unwrap(), new.container().volume())
            .is_err()
    );
    set.erase_duplicates(&set.get(1).unwrap()).unwrap();
    assert!(
        set.begin_move(set.get(1).unwrap(), new.container().volume())
            .is_ok()
    );
}

#[test]
#[should_panic(expected = "no copy has replaced container 1")]
fn the_original_is_not_erased_before_its_copy_serves() {
    let ([_old, new], set) = twins();
    set.begin_move(set.get(1).unwrap(), new.container().volume())
        .unwrap()
        .erase_original()
        .unwrap();
}

#[test]
fn a_replica_whose_erasure_fails_counts_until_a_later_one_succeeds() {
    for cause in ["move", "duplicate", "restart"] {
        let ([mut old, mut new], mut set) = twins();
        let (copy, is_move) = (stored(&new).unwrap(), cause == "move");
        let disk = if is_move { &mut old } else { &mut new };
        let volume = disk.container().volume().clone();
        let (left, obstacle) = (drain(disk), volume.layout().outgoing(1));
        std::fs::create_dir_all(obstacle.parent().unwrap()).unwrap();
        std::fs::write(&obstacle, "not a directory").unwrap();
        if is_move {
            let moving = set.begin_move(set.get(1).unwrap(), copy.volume()).unwrap();
            moving.switch_to(copy).unwrap();
            moving.erase_original().unwrap_err();
        } else {
            set.adopt(copy);
            set.erase_duplicates(&set.get(1).unwrap()).unwrap_err();
        }
        if cause == "restart" {
            set = Arc::default();
            set.adopt(load_volume(&volume).unwrap().remove(0));
        }
        set.review_duplicates(&volume).unwrap_err();
        assert_eq!((left(), set.list_on(&volume).len()), (1, 0), "{cause}");
        std::fs::remove_file(&obstacle).unwrap();
        set.review_duplicates(&volume).unwrap();
        assert!(left() == 0 && !volume.layout().container(1).exists());
    }
}

#[test]
fn a_third_replica_does_not_hide_the_second() {
    let (([_old, mut second], set), ([third, _unused], _)) = (twins(), twins());
    set.adopt(stored(&second).unwrap());
    set.adopt(stored(&third).unwrap());
    let left = drain(&mut second);
    assert_eq!(left(), 1);
    set.erase_duplicates(&set.get(1).unwrap()).unwrap();
    assert!(left() == 0 && stored(&third).is_none());
}

#[test]
fn a_failed_erasure_keeps_an_import_only_off_its_own_volume() {
    let ([old, new], set) = twins();
    let volume = old.container().volume().clone();
    let obstacle = volume.layout().outgoing(1);
    std::fs::create_dir_all(obstacle.parent().unwrap()).unwrap();
    std::fs::write(&obstacle, "not a directory").unwrap();
    set.begin_import(1).unwrap_err();
    set.delete(1, true).unwrap_err();
    let importing = set.begin_import(1).unwrap();
    let chosen = [&old, &new].map(|it| {
        importing
            .choose_volume(it.volumes.as_ref().unwrap(), &ImportHeader::default())
            .is_ok()
    });
    assert_eq!(chosen, [false, true]);
    set.adopt(stored(&new).unwrap());
    std::fs::remove_file(&obstacle).unwrap();
    set.review_duplicates(&volume).unwrap();
    assert!(!volume.layout().container(1).exists());
    assert_eq!(
        read(&set.get(1).unwrap(), 5, (0, None)).unwrap(),
        data(2048, 1)
    );
}
