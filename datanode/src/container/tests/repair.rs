//! Detection and repair of missing or damaged data.

use std::path::Path;

use ozone_disk::{FaultyDisk, OpenMode, PowerCut};

use super::*;

#[test]
fn data_lost_in_a_power_cut_is_marked_missing_and_repaired() {
    let faulty = FaultyDisk::with_power_cuts(Arc::new(RealDisk));
    let mut fixture = Fixture::new(faulty.clone());
    let bytes = data(9_000, 1);
    put(&fixture.container(), 7, 1, 0, &bytes);
    fixture.crash(|| faulty.crash(PowerCut::Clean).unwrap());
    let container = fixture.container();
    assert_eq!(container.incomplete_blocks(), [(7, 0)]);
    assert_eq!(
        read(&container, 7, (0, None)).unwrap_err().code,
        Code::UnableToFindChunk
    );
    let chunks = container.chunks_to_fetch(7).unwrap();
    container.store_fetched(7, &chunks[0], &bytes).unwrap();
    assert!(container.finish_repair(7).unwrap());
    assert_eq!(read(&container, 7, (0, None)).unwrap(), bytes);
    assert!(container.incomplete_blocks().is_empty());
}

#[test]
fn a_missed_chunk_is_recorded_and_repaired() {
    let mut fixture = Fixture::real();
    let bytes = data(5_000, 1);
    let chunks = [
        chunk_of(0, &bytes[..2_000]),
        chunk_of(2_000, &bytes[2_000..]),
    ];
    let container = fixture.container();
    container
        .write_chunk(7, &chunks[0], &bytes[..2_000])
        .unwrap();
    assert!(matches!(
        container
            .check_data(
                7,
                &ExpectedData {
                    committed: 0,
                    chunks: chunks.to_vec()
                },
                true
            )
            .unwrap(),
        DataStatus::Missing(_)
    ));
    assert!(container.commit(&commit(7, 1, &chunks)).unwrap().incomplete);
    assert!(read(&container, 7, (0, None)).is_err());
    drop(container);
    fixture.restart();
    let container = fixture.container();
    assert_eq!(container.chunks_to_fetch(7).unwrap(), chunks[1..]);
    assert!(
        !container.finish_repair(7).unwrap(),
        "nothing was fetched yet"
    );
    assert!(
        container
            .store_fetched(7, &chunks[1], &bytes[..3_000])
            .is_err()
    );
    container
        .store_fetched(7, &chunks[1], &bytes[2_000..])
        .unwrap();
    assert!(container.finish_repair(7).unwrap());
    assert_eq!(read(&container, 7, (0, None)).unwrap(), bytes);
}

#[test]
fn a_commit_marks_unreadable_data_as_missing() {
    let mut fixture = Fixture::real();
    let bytes = data(3000, 1);
    let chunk = chunk_of(0, &bytes);
    fixture.container().write_chunk(7, &chunk, &bytes).unwrap();
    let file = block_file(&fixture, 7);
    fixture.crash(|| {
        std::fs::remove_file(&file).unwrap();
        std::fs::create_dir(&file).unwrap();
    });
    let done = fixture.container().commit(&commit(7, 1, &[chunk])).unwrap();
    assert!(done.incomplete);
    assert_eq!(fixture.container().incomplete_blocks(), [(7, 0)]);
}

#[test]
fn a_removed_file_is_an_error_and_not_zeros() {
    let fixture = Fixture::real();
    let container = fixture.container();
    put(&container, 7, 1, 0, &data(3_000, 1));
    container.close(State::Closed).unwrap();
    let path: &Path = &block_file(&fixture, 7);
    RealDisk
        .open(path, OpenMode::Write)
        .unwrap()
        .set_len(1_500)
        .unwrap();
    assert_eq!(
        read(&container, 7, (0, None)).unwrap_err().code,
        Code::UnableToFindChunk
    );
    std::fs::remove_file(path).unwrap();
    assert!(read(&container, 7, (0, None)).is_err());
}

#[test]
fn a_disk_that_leaves_during_a_read_is_not_taken_for_damaged_data() {
    let faulty = FaultyDisk::new(Arc::new(RealDisk));
    let fixture = Fixture::new(faulty.clone());
    let container = fixture.container();
    put(&container, 7, 1, 0, &data(3_000, 1));
    let row = container.readable_block(7, 0).unwrap();
    let plan = container.plan_read(7, row, (0, None), 4096).unwrap();
    faulty.power_off();
    let read = plan.read(&container, 0).map(drop);
    assert_eq!(read.unwrap_err().code, Code::IoException);
}

#[test]
fn reads_of_damaged_data_report_the_cause_until_repair() {
    let fixture = Fixture::real();
    let container = fixture.container();
    put(&container, 7, 1, 0, &data(3_000, 1));
    container.finish_block(7);
    let mut bytes = std::fs::read(block_file(&fixture, 7)).unwrap();
    bytes[1_500] ^= 1;
    std::fs::write(block_file(&fixture, 7), &bytes).unwrap();
    let chunk = container.chunks(7).unwrap().remove(0);
    assert!(!container.check_chunk(7, &chunk).unwrap());
    let error = read(&container, 7, (0, None)).unwrap_err();
    assert_eq!(error.code, Code::UnableToFindChunk);
    let text = error.message;
    assert!(
        text.contains("damaged") && text.contains("checksum"),
        "{text}"
    );
    container.store_fetched(7, &chunk, &data(3_000, 1)).unwrap();
    assert!(container.finish_repair(7).unwrap());
    assert_eq!(read(&container, 7, (0, None)).unwrap(), data(3_000, 1));
}

#[test]
fn a_file_that_is_lost_during_its_scan_is_fetched_from_the_start() {
    let fixture = Fixture::real();
    let container = fixture.container();
    put(&container, 7, 1, 0, &data(2_000, 1));
    put(&container, 7, 2, 2_000, &data(2_000, 2));
    let chunks = container.chunks(7).unwrap();
    std::fs::remove_file(block_file(&fixture, 7)).unwrap();
    assert!(!container.check_chunk(7, &chunks[1]).unwrap());
    assert_eq!(container.chunks_to_fetch(7).unwrap(), chunks);
}
