//! Writing, committing and reading blocks.

use super::*;

#[test]
fn data_is_invisible_until_committed() {
    let fixture = Fixture::real();
    let container = fixture.container();
    let bytes = data(10_000, 1);
    let chunk = chunk_of(0, &bytes);
    container.write_chunk(7, &chunk, &bytes).unwrap();
    assert_eq!(
        read(&container, 7, (0, None)).unwrap_err().code,
        Code::NoSuchBlock
    );
    container.commit(&commit(7, 1, &[chunk])).unwrap();
    assert_eq!(read(&container, 7, (0, None)).unwrap(), bytes);
    let more = data(500, 2);
    container
        .write_chunk(7, &chunk_of(10_000, &more), &more)
        .unwrap();
    let error = read(&container, 7, (9_999, Some(2))).unwrap_err();
    assert_eq!(error.code, Code::BlockNotCommitted, "{error}");
}

#[test]
fn reads_are_aligned_to_checksum_windows() {
    let fixture = Fixture::real();
    let container = fixture.container();
    let (a, b) = (data(5_000, 1), data(5_000, 2));
    put(&container, 7, 1, 0, &a);
    put(&container, 7, 2, 5_000, &b);
    let whole = [a.clone(), b].concat();
    assert_eq!(read(&container, 7, (0, None)).unwrap(), whole);
    assert_eq!(
        read(&container, 7, (1_500, Some(10))).unwrap(),
        whole[1024..2048]
    );
    // The windows of the second chunk start at its own offset, 5000.
    assert_eq!(
        read(&container, 7, (4_999, Some(2))).unwrap(),
        whole[4096..6024]
    );
    assert_eq!(read(&container, 7, (10_000, Some(0))).unwrap(), b"");
    assert!(read(&container, 7, (10_000, Some(1))).is_err());
    assert!(read(&container, 7, (u64::MAX, Some(2))).is_err());
}

#[test]
fn a_non_contiguous_commit_is_rejected_without_effect() {
    let fixture = Fixture::real();
    let container = fixture.container();
    let bytes = data(3_000, 1);
    put(&container, 7, 1, 0, &bytes);
    let gap = commit(7, 2, &[chunk_of(4_000, &bytes)]);
    assert_eq!(
        container.commit(&gap).unwrap_err().code,
        Code::MalformedRequest
    );
    let overlap = commit(7, 2, &[chunk_of(2_000, &bytes)]);
    assert!(container.commit(&overlap).is_err());
    let short = Commit {
        size: 9_000,
        ..commit(7, 2, &[chunk_of(3_000, &bytes)])
    };
    assert!(container.commit(&short).is_err());
    assert_eq!(container.block(7).unwrap().unwrap().size, 3_000);
    assert_eq!(container.counters().bcsid, 1);
}

#[test]
fn a_commit_may_extend_the_last_chunk_and_list_all_chunks() {
    let fixture = Fixture::real();
    let container = fixture.container();
    let whole = data(6_000, 1);
    let first = chunk_of(0, &whole[..2_000]);
    put(&container, 7, 1, 0, &whole[..2_000]);
    put(&container, 7, 2, 2_000, &whole[2_000..2_500]);
    let grown = chunk_of(2_000, &whole[2_000..]);
    container.write_chunk(7, &grown, &whole[2_000..]).unwrap();
    container.commit(&commit(7, 3, &[first, grown])).unwrap();
    assert_eq!(read(&container, 7, (0, None)).unwrap(), whole);
    assert_eq!(
        container.counters(),
        Counters {
            blocks: 1,
            bytes: 6_000,
            bcsid: 3,
            ..Counters::default()
        }
    );
}

#[test]
fn a_replica_does_not_confirm_data_that_it_never_received() {
    let fixture = Fixture::real();
    let container = fixture.container();
    let none = ExpectedData {
        committed: 1,
        chunks: vec![],
    };
    assert!(matches!(
        container.check_data(7, &none, true).unwrap(),
        DataStatus::Missing(_)
    ));
    put(&container, 7, 1, 0, b"x");
    assert_eq!(
        container.check_data(7, &none, true).unwrap(),
        DataStatus::Present
    );
}

#[test]
fn idle_blocks_are_closed_and_reopened_on_write() {
    let fixture = Fixture::real();
    let container = fixture.container();
    put(&container, 7, 1, 0, &data(3_000, 1));
    container
        .write_chunk(8, &chunk_of(0, b"staged"), b"staged")
        .unwrap();
    container.close_idle_blocks();
    assert_eq!(container.open.lock().len(), 2, "both were used");
    container.close_idle_blocks();
    let open: Vec<i64> = container.open.lock().keys().copied().collect();
    assert_eq!(open, [8], "staged chunks are kept");
    put(&container, 7, 2, 3_000, b"more");
    assert_eq!(read(&container, 7, (2_999, Some(5))).unwrap().len(), 956);
}

#[test]
fn the_oldest_idle_blocks_are_closed_beyond_a_limit() {
    let fixture = Fixture::real();
    let container = fixture.container();
    container
        .write_chunk(1, &chunk_of(0, b"staged"), b"staged")
        .unwrap();
    let last = crate::container::commit::MAX_IDLE_BLOCKS as i64 + 10;
    for local in 2..=last {
        put(&container, local, local as u64, 0, b"old");
    }
    let open = BTreeSet::from_iter(container.open.lock().keys().copied());
    assert_eq!(open, BTreeSet::from_iter((10..=last).chain([1])));
    put(&container, 2, last as u64 + 1, 3, b"new");
    assert_eq!(read(&container, 2, (0, None)).unwrap(), b"oldnew");
}

#[test]
fn open_units_get_different_volumes_however_the_replicas_lie() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let open = |dir: &tempfile::TempDir| open_on(Arc::new(RealDisk), dir.path()).unwrap();
    let both = set_of(dirs.each_ref().map(open).into());
    let one = VolumeSet::new(&[dirs[0].path().to_owned()]);
    one.slots()[0].set_volume(both.iter().next().unwrap());
    let (set, scheme) = (ContainerSet::default(), ozone_model::Scheme::RS_3_2);
    let create = |volumes, id, unit| {
        let new = NewContainer {
            id,
            pipeline_id: "p".into(),
            node_id: "dn-1".into(),
            max_size: 1 << 20,
            required_space: 1,
            unit,
        };
        set.create(volumes, &new).unwrap()
    };
    for id in 1..=3 {
        create(&one, id, None);
    }
    let unit = scheme
        .index(1)
        .map(|index| crate::unit::Unit { scheme, index });
    let [a, b] = [4, 5].map(|id| create(&both, id, unit));
    assert_ne!(a.volume().dir(), b.volume().dir());
}
