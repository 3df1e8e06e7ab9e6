//! The limits of a journal, and the gaps that its readers must notice.

use ozone_kv::Keys;
use ozone_proto::journal::JournalCutoff;
use ozone_raft::{ApplyBatch, StateMachine};

use super::*;

pub(super) const SMALLEST: Journal = Journal {
    max_age_ms: 0,
    max_bytes: 64 << 10,
    is_off: false,
};

fn stored_bytes(om: &Om) -> u64 {
    let (store, table) = (om.state.store().unwrap(), tables::BUCKET_JOURNAL.raw());
    let rows = table.scan(&*store, &Keys::all(), usize::MAX).unwrap();
    let keys = om.keys(tables::BUCKET_JOURNAL);
    let keys = keys.iter().map(|key| key.len());
    rows.iter()
        .map(|(_, row)| row.0.len())
        .chain(keys)
        .sum::<usize>() as u64
}

/// Creates `count` directories, whose entries take 500 bytes each, in one command.
fn write_many(om: &mut Om, (root, session): (DirRef, u64), count: usize) {
    let round = om.log.len();
    let parent = om.create(root, &format!("{round:0>250}"), InodeKind::Directory);
    let create = |number| BatchPart {
        change: Some(batch_part::Change::Create(CreateRequest {
            dir: Some(DirRef {
                parent_id: id(&parent),
                ..root
            }),
            name: format!("{number:0>200}").into(),
            kind: InodeKind::Directory.into(),
            ..Default::default()
        })),
        ..Default::default()
    };
    om.batch(session, (0..count).map(create).collect());
}

/// Does the work of the leader at the time of the next command. Returns the number of its commands.
pub(super) fn trim(om: &mut Om) -> usize {
    for commands in 0..100 {
        let now_ms = (om.log.len() as i64 + 1) * 1000;
        let store = om.state.store().unwrap();
        let due = journal::due(&*store, now_ms.cast_unsigned(), 10).unwrap();
        if due.is_empty() {
            return commands;
        }
        let cutoff = |it: &journal::Due| JournalCutoff {
            bucket_id: it.bucket.0,
            cutoff_ms: now_ms - it.max_age.as_millis() as i64,
        };
        om.call(Body::Purge(PurgeRequest {
            journals: due.iter().map(cutoff).collect(),
            limit: 100,
            ..Default::default()
        }));
    }
    panic!("the journal stays due")
}

#[test]
fn a_writer_never_exceeds_the_size_and_only_a_reader_that_falls_behind_has_a_gap() {
    let (_dir, mut om) = new_om();
    let bucket = om.bucket();
    assert_eq!(configure(&mut om, "bucket", SMALLEST), Status::Ok);
    let start = page(&om, None).next;
    let mut next = start;
    for _ in 0..10 {
        write_many(&mut om, bucket, 50);
        assert!(stored_bytes(&om) <= SMALLEST.max_bytes);
        let fresh = page(&om, Some(next));
        assert_eq!((fresh.entries.len(), fresh.has_gap), (51, false));
        next = fresh.next;
    }
    write_many(&mut om, bucket, 500);
    assert!((56 << 10..=64 << 10).contains(&stored_bytes(&om)));
    let late = page(&om, Some(start));
    assert!(late.has_gap && page(&om, Some(next)).has_gap && !page(&om, None).has_gap);
    assert_eq!(late.entries.len(), om.keys(tables::BUCKET_JOURNAL).len());
    assert!(!page(&om, Some(late.next)).has_gap);
    assert_eq!(trim(&mut om), 0);
}

#[test]
fn a_lower_size_is_reached_in_bounded_commands() {
    let (_dir, mut om) = new_om();
    let bucket = om.bucket();
    write_many(&mut om, bucket, 500);
    configure(&mut om, "bucket", SMALLEST);
    put(&mut om, "key");
    assert!(stored_bytes(&om) > 200 << 10, "one write has paid for all");
    assert_eq!(trim(&mut om), 4);
    assert!((63 << 10..=64 << 10).contains(&stored_bytes(&om)));
}

#[test]
fn entries_go_at_their_age_and_a_reader_at_the_end_misses_nothing() {
    let (_dir, mut om) = new_om();
    object_store(&mut om);
    let setting = Journal {
        max_age_ms: 10_000,
        ..SMALLEST
    };
    configure(&mut om, "bucket", setting);
    for number in 0..20 {
        put(&mut om, &format!("key{number}"));
    }
    let end = page(&om, None).next;
    let keys = |om: &Om| Vec::from_iter(page(om, None).entries.iter().map(|it| text(&it.path)));
    let purge = |om: &mut Om| {
        let store = om.state.store().unwrap();
        let bucket_id = namespace::root_of(&*store, "vol", "bucket")
            .unwrap()
            .bucket_id;
        om.call(Body::Purge(PurgeRequest {
            // A leader that has read an earlier, shorter age.
            journals: vec![JournalCutoff {
                bucket_id,
                cutoff_ms: i64::MAX,
            }],
            limit: 100,
            ..Default::default()
        }));
    };
    purge(&mut om);
    assert_eq!(
        keys(&om),
        Vec::from_iter((11..20).map(|it| format!("key{it}")))
    );
    // Each command takes a second.
    assert_eq!(trim(&mut om), 9);
    assert!(keys(&om).is_empty() && om.keys(tables::BUCKET_JOURNAL_DUE).is_empty());
    put(&mut om, "new");
    let fresh = page(&om, Some(end));
    assert_eq!((fresh.entries.len(), fresh.has_gap), (1, false));
    assert_eq!(trim(&mut om), 0);
}

#[test]
fn turning_the_journal_off_drops_its_entries_and_gives_every_reader_a_gap() {
    let (_dir, mut om) = new_om();
    object_store(&mut om);
    let off = Journal {
        is_off: true,
        ..SMALLEST
    };
    let empty = page(&om, None).next;
    put(&mut om, "before");
    let before = page(&om, None).next;
    configure(&mut om, "bucket", off);
    let during = page(&om, None);
    assert!(during.is_off && during.entries.is_empty());
    put(&mut om, "missed");
    configure(&mut om, "bucket", SMALLEST);
    put(&mut om, "after");
    assert_eq!(trim(&mut om), 1);
    assert_eq!(om.keys(tables::BUCKET_JOURNAL).len(), 1);
    for position in [empty, before, during.next] {
        let found = page(&om, Some(position));
        assert!(found.has_gap && !found.is_off);
        assert_eq!(text(&found.entries[0].path), "after");
    }
    let end = page(&om, None).next;
    configure(&mut om, "bucket", Journal::default());
    assert!(!page(&om, Some(end)).has_gap, "new limits are no gap");
}

#[test]
fn a_reader_that_has_seen_entries_after_a_restored_backup_has_one_gap() {
    let (_dir, mut om) = new_om();
    object_store(&mut om);
    put(&mut om, "saved");
    let (backup, saved) = (om.log.clone(), page(&om, None).next);
    put(&mut om, "lost");
    let lost = page(&om, None).next;

    let (_dir, mut om) = new_om();
    let batch = ApplyBatch {
        commands: &backup,
        position: b"backup",
    };
    om.state.apply(batch).unwrap();
    om.log = backup;
    assert!(om.call(Body::BeginEpoch(Default::default())).success());
    let idle = page(&om, Some(lost));
    assert!(idle.has_gap && !page(&om, Some(idle.next)).has_gap);
    put(&mut om, "new");
    for (position, has_gap) in [(saved, false), (lost, true), (idle.next, false)] {
        let found = page(&om, Some(position));
        assert_eq!((found.has_gap, found.entries.len()), (has_gap, 1));
        assert!(found.next > lost);
    }
}

#[test]
fn a_deleted_bucket_leaves_no_row_of_its_journal() {
    for count in [1, 1200] {
        let (_dir, mut om) = new_om();
        let bucket = om.bucket();
        let top = format!("{:0>250}", om.log.len());
        write_many(&mut om, bucket, count);
        assert!(om.call(delete_tree(&top)).success());
        let request = DeleteBucketRequest {
            volume_name: "vol".into(),
            bucket_name: "bucket".into(),
        };
        assert!(om.call(Body::DeleteBucketRequest(request)).success());
        om.purge();
        assert_eq!(trim(&mut om) > 0, count > 1);
        assert!(om.keys(tables::BUCKET_JOURNAL).is_empty());
        assert!(om.keys(tables::BUCKET_JOURNAL_HEAD).is_empty());
        assert!(om.keys(tables::BUCKET_JOURNAL_DUE).is_empty());
    }
}

#[test]
fn a_seek_finds_the_first_entry_of_each_time() {
    let (_dir, mut om) = new_om();
    let (root, _) = om.bucket();
    for number in 0..20 {
        put(&mut om, &format!("dir{number}/key"));
        om.open_session();
    }
    let all = page(&om, None).entries;
    for since_ms in (0..50_000).step_by(500) {
        let store = om.state.store().unwrap();
        let found = page(
            &om,
            Some(journal::seek(&*store, root.bucket(), since_ms).unwrap()),
        );
        let expected = all.iter().filter(|it| it.time_ms >= since_ms);
        assert!(
            !found.has_gap && found.entries.iter().eq(expected),
            "{since_ms}"
        );
    }
}

#[test]
fn bounds_outside_the_limits_are_refused() {
    let (_dir, mut om) = new_om();
    om.bucket();
    for (max_age_ms, max_bytes) in [(1, 0), (u64::MAX, 0), (0, 1000), (0, u64::MAX)] {
        let setting = Journal {
            max_age_ms,
            max_bytes,
            is_off: false,
        };
        assert_eq!(
            configure(&mut om, "bucket", setting),
            Status::InvalidRequest
        );
    }
}
