use super::*;

const NOW: Duration = Duration::from_secs(100);
const CLIENT: &[u8] = b"client";

#[test]
fn a_session_belongs_to_the_client_that_opened_it() {
    let opens = OpenFiles::awaiting([(7, Bytes::from_static(CLIENT))], NOW);
    opens.session_opened(8, Bytes::from_static(b"other"), NOW);
    assert!(!opens.is_foreign(7, CLIENT) && opens.is_foreign(8, CLIENT));
    assert!(!opens.is_foreign(9, CLIENT), "an unknown session");
}

#[test]
fn a_session_that_has_not_announced_itself_holds_everything() {
    let opens = OpenFiles::awaiting([(7, Bytes::from_static(CLIENT))], NOW);
    assert_eq!(opens.holders(42, true), vec![7]);
    assert_eq!(opens.keep_alive(7, NOW), Some(true));
    opens.announced(7, &[42]);
    assert_eq!(opens.keep_alive(7, NOW), Some(false));
    assert_eq!(opens.holders(42, true), vec![7]);
    assert!(opens.holders(43, true).is_empty());
}

#[test]
fn renames_are_tracked_while_announcements_are_outstanding() {
    let opens = OpenFiles::awaiting([7, 8, 9].map(|id| (id, Bytes::from_static(CLIENT))), NOW);
    let location = || {
        let mut inode = InodeRef {
            object_id: 42,
            ..Default::default()
        };
        opens.refresh_location(Some(&mut inode), None);
        inode.name
    };
    opens.announced(9, &[]);
    opens.record_rename(42, DirRef::default(), b"moved");
    opens.session_closed(9);
    assert_eq!(location(), b"moved"[..]);
    opens.session_opened(10, Bytes::from_static(CLIENT), NOW);
    opens.opened(10, 42);
    opens.released(10, 42);
    assert_eq!(location(), b"moved"[..], "others may have it open");
    opens.announced(7, &[42]);
    opens.announced(8, &[]);
    assert_eq!(location(), b"moved"[..]);
    opens.session_closed(7);
    assert_eq!(location(), b""[..]);
}

#[test]
fn one_holder_stands_for_many_unannounced_mounts() {
    let last = MAX_GUESSED_HOLDERS as u64 + 3;
    let opens = OpenFiles::awaiting((1..=last).map(|id| (id, Bytes::from_static(CLIENT))), NOW);
    opens.set_only_downloads(1);
    opens.announced(2, &[42]);
    assert_eq!(opens.holders(42, true), [1, 2, UNKNOWN_HOLDERS]);
    assert_eq!(opens.holders(42, false), Vec::from_iter(1..=last));
    assert_eq!(opens.downloaders(42), [1]);
    assert!(opens.may_have_writer(43, &[UNKNOWN_HOLDERS]));
    assert!(opens.is_foreign(UNKNOWN_HOLDERS, CLIENT));
    opens.set_dormant(3);
    assert!(opens.holders(43, true)[1..].iter().copied().eq(4..=last));
    assert_eq!(opens.few_unannounced(), None, "it keeps the earlier files");
    opens.session_closed(4);
    assert!(opens.few_unannounced().unwrap().contains(&3));
}

#[test]
fn a_closed_session_holds_nothing() {
    let opens = OpenFiles::default();
    opens.session_opened(7, Bytes::from_static(CLIENT), NOW);
    opens.opened(7, 42);
    opens.session_closed(7);
    assert!(opens.holders(42, true).is_empty());
    assert_eq!(opens.keep_alive(7, NOW), None);
}

#[test]
fn a_location_is_dropped_with_the_last_session_that_had_the_file_open() {
    let opens = OpenFiles::default();
    let dir = DirRef::default();
    for session in [7, 8] {
        opens.session_opened(session, Bytes::from_static(CLIENT), NOW);
        opens.opened(session, 42);
    }
    opens.record_rename(42, dir, b"once");
    let location = || {
        let mut inode = InodeRef {
            object_id: 42,
            ..InodeRef::default()
        };
        opens.refresh_location(Some(&mut inode), None);
        inode.name
    };
    opens.session_closed(7);
    assert_eq!(&location()[..], b"once");
    opens.session_closed(8);
    // Later renames are not tracked.
    opens.record_rename(42, dir, b"now");
    assert!(location().is_empty());
}

#[test]
fn a_reference_follows_an_open_inode_that_another_client_renamed() {
    let opens = OpenFiles::default();
    opens.opened(7, 42);
    let dir = DirRef {
        volume_id: 2,
        bucket_id: 3,
        parent_id: 9,
        snapshot: 0,
    };
    opens.record_rename(42, dir, b"new");
    let old = Some(DirRef {
        parent_id: 3,
        ..dir
    });
    let mut inode = InodeRef {
        dir: old,
        name: Default::default(),
        object_id: 42,
    };
    opens.refresh_location(Some(&mut inode), None);
    assert_eq!((inode.dir, &inode.name[..]), (Some(dir), &b"new"[..]));
    opens.released(7, 42);
    let mut later = InodeRef {
        dir: old,
        name: Default::default(),
        object_id: 42,
    };
    opens.refresh_location(Some(&mut later), None);
    assert_eq!(later.dir, old);
}

#[test]
fn a_reference_is_not_redirected_to_another_bucket() {
    let dir = |bucket_id| DirRef {
        volume_id: 2,
        bucket_id,
        ..Default::default()
    };
    let opens = OpenFiles::default();
    opens.opened(7, 42);
    opens.record_rename(42, dir(3), b"new");
    for dir in [Some(dir(4)), None] {
        let mut inode = InodeRef {
            dir,
            object_id: 42,
            ..Default::default()
        };
        opens.refresh_location(Some(&mut inode), None);
        assert_eq!(inode.dir, dir);
    }
}

#[test]
fn a_refused_open_undoes_only_its_own_hold() {
    let opens = OpenFiles::default();
    let begin = || {
        let attempt = opens.begin_open(7, 42);
        opens.hold(7, 42, false);
        attempt
    };
    let (first, second) = (begin(), begin());
    drop(first);
    assert!(opens.has_open(7, 42));
    drop(second);
    assert!(!opens.has_open(7, 42));

    let refused = begin();
    begin().succeed();
    drop(refused);
    drop(begin());
    assert!(opens.has_open(7, 42) && opens.attempts.is_empty());
}

#[test]
fn dormancy_continues_under_a_new_leader_and_ends_with_a_keepalive() {
    let hour = Duration::from_secs(3600);
    let opens = OpenFiles::awaiting([(7, Bytes::from_static(CLIENT))], NOW);
    opens.inherit_dormancy(7, hour * 5);
    let early = opens.add_dormancy(7, hour);
    assert!(early.is_zero(), "it has had no time to find this leader");
    opens.set_dormant(7);
    opens.keep_all_alive(NOW);
    assert_eq!(opens.add_dormancy(7, hour), hour * 6);
    assert_eq!(opens.take_dormancies(hour * 2), []);
    assert_eq!(opens.take_dormancies(hour / 2), [(7, hour * 6)]);
    opens.keep_alive(7, NOW);
    assert_eq!(opens.take_dormancies(hour), [(7, Duration::ZERO)]);
}
