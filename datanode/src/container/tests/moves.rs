//! The switch of a replica to its copy on another volume.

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
    let (held, moving) = (set.get(1).unwrap(), set.begin_move(1).unwrap());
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

#[test]
fn a_container_that_is_deleted_during_its_move_does_not_return() {
    let ([_old, new], set) = twins();
    let moving = set.begin_move(1).unwrap();
    set.delete(1, true).unwrap();
    moving.switch_to(stored(&new).unwrap()).unwrap_err();
    assert!(set.find(1).is_none() && stored(&new).is_none());
}

#[test]
fn the_duplicate_of_an_interrupted_move_is_resolved_before_the_next() {
    let ([_old, new], set) = twins();
    set.adopt(stored(&new).unwrap());
    assert!(set.begin_move(1).is_err());
    set.erase_duplicate(&set.get(1).unwrap());
    assert!(set.begin_move(1).is_ok());
}

#[test]
#[should_panic(expected = "no copy has replaced container 1")]
fn the_original_is_not_erased_before_its_copy_serves() {
    let (_fixtures, set) = twins();
    set.begin_move(1).unwrap().erase_original().unwrap();
}
