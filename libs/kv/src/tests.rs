//! Tests of the database's guarantees on a real disk.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::{
    Batch, CodecError, Db, DbOptions, EncodeKey, KeyCodec, KeyRange, Keys, KvError, Overlay, Raw,
    ReadView, Table, WriteTarget,
};

const NAMES: Table<String, String> = Table::new("names");
const COUNTS: Table<u64, u64> = Table::new("counts");
const QUEUE: Table<Vec<u8>, Raw> = Table::queue("queue");

fn open(dir: &Path, options: DbOptions) -> Db {
    let tables = [NAMES.spec(), COUNTS.spec(), QUEUE.spec()];
    Db::open(dir, &tables, options).unwrap()
}

fn set(db: &Db, key: &str, value: &str, sync: bool) {
    let mut batch = Batch::new();
    NAMES.put(&mut batch, key, &value.to_owned());
    COUNTS.put(&mut batch, &(value.len() as u64), &1);
    db.write(&batch, sync).unwrap();
}

/// Copies the files of an open database as a kill would leave them. Retries until no flush or compaction ran during the
/// copy.
fn kill_and_copy(from: &Path, to: &Path) {
    loop {
        let before = listing(from);
        if to.exists() {
            fs::remove_dir_all(to).unwrap();
        }
        fs::create_dir_all(to).unwrap();
        let copied = before
            .iter()
            .all(|(name, _)| fs::copy(from.join(name), to.join(name)).is_ok());
        if copied && listing(from) == before {
            return;
        }
    }
}

/// Returns the names and sizes of the files in `dir`, except RocksDB's info log.
fn listing(dir: &Path) -> BTreeMap<String, u64> {
    let entries = fs::read_dir(dir).unwrap().filter_map(Result::ok);
    let files = entries.filter_map(|entry| {
        let name = entry.file_name().into_string().ok()?;
        let length = entry.metadata().ok().filter(|found| found.is_file())?.len();
        (!name.starts_with("LOG")).then_some((name, length))
    });
    files.collect()
}

#[test]
fn writes_survive_reopening() {
    let dir = tempfile::tempdir().unwrap();
    for options in [DbOptions::default(), DbOptions::without_wal()] {
        let path = dir.path().join(options.wal.to_string());
        let db = open(&path, options.clone());
        set(&db, "a", "one", false);
        drop(db);
        let db = open(&path, options);
        assert_eq!(NAMES.get(&db, "a").unwrap().as_deref(), Some("one"));
        assert_eq!(COUNTS.get(&db, &3).unwrap(), Some(1));
        assert!(!NAMES.contains(&db, "b").unwrap());
    }
}

#[test]
fn a_batch_applies_all_changes_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(dir.path(), DbOptions::default());
    for key in ["a", "b", "c", "d"] {
        set(&db, key, "x", false);
    }
    let mut batch = Batch::new();
    batch.delete_range(NAMES.name(), b"b".to_vec(), b"d".to_vec());
    NAMES.put(&mut batch, "c", &"back".to_owned());
    NAMES.delete(&mut batch, "a");
    db.write(&batch, true).unwrap();
    let rows = NAMES.scan(&db, &Keys::all(), 10).unwrap();
    let want = [("c", "back"), ("d", "x")].map(|(k, v)| (k.to_owned(), v.to_owned()));
    assert_eq!(rows, want);
}

#[test]
fn a_database_that_was_never_closed_opens_with_all_its_writes() {
    let dir = tempfile::tempdir().unwrap();
    let (live, cut) = (dir.path().join("live"), dir.path().join("cut"));
    let db = open(&live, DbOptions::default());
    set(&db, "a", "kept", false);
    kill_and_copy(&live, &cut);
    let after = open(&cut, DbOptions::default());
    assert_eq!(NAMES.get(&after, "a").unwrap().as_deref(), Some("kept"));
}

#[test]
fn wal_corruption_ends_recovery_and_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let (live, corrupted) = (dir.path().join("live"), dir.path().join("damaged"));
    let db = open(&live, DbOptions::default());
    assert_eq!(db.wal_recovery_error(), None);
    set(&db, "a", "before", true);
    set(&db, "b", &"at".repeat(5000), true);
    set(&db, "c", "behind", true);
    kill_and_copy(&live, &corrupted);
    let (log, length) = listing(&corrupted)
        .into_iter()
        .find(|(name, _)| name.ends_with(".log"))
        .unwrap();
    let mut bytes = fs::read(corrupted.join(&log)).unwrap();
    bytes[usize::try_from(length).unwrap() / 2] ^= 1;
    fs::write(corrupted.join(&log), bytes).unwrap();
    let after = open(&corrupted, DbOptions::default());
    assert!(after.wal_recovery_error().is_some());
    assert_eq!(NAMES.get(&after, "a").unwrap().as_deref(), Some("before"));
    assert!(!NAMES.contains(&after, "c").unwrap());
    drop(after);
    assert_eq!(
        open(&corrupted, DbOptions::default()).wal_recovery_error(),
        None
    );
}

#[test]
fn without_wal_a_kill_loses_only_unflushed_writes() {
    let dir = tempfile::tempdir().unwrap();
    let (live, cut) = (dir.path().join("live"), dir.path().join("cut"));
    let db = open(&live, DbOptions::without_wal());
    set(&db, "a", "flushed", false);
    db.flush().unwrap();
    set(&db, "a", "lost", false);
    set(&db, "b", "lost", false);
    let flushed = db.get_flushed(NAMES.name(), b"a").unwrap();
    assert_eq!(
        flushed.unwrap(),
        prost::Message::encode_to_vec(&"flushed".to_owned())
    );
    assert!(db.get_flushed(NAMES.name(), b"b").unwrap().is_none());
    kill_and_copy(&live, &cut);
    let after = open(&cut, DbOptions::without_wal());
    assert_eq!(NAMES.get(&after, "a").unwrap().as_deref(), Some("flushed"));
    assert!(!NAMES.contains(&after, "b").unwrap());
    assert_eq!(COUNTS.get(&after, &7).unwrap(), Some(1));
    assert_eq!(COUNTS.get(&after, &4).unwrap(), None);
}

#[test]
fn without_wal_automatic_flushes_are_atomic_across_tables() {
    let dir = tempfile::tempdir().unwrap();
    let (live, cut) = (dir.path().join("live"), dir.path().join("cut"));
    let options = DbOptions {
        memtable_total: 256 << 10,
        ..DbOptions::without_wal()
    };
    let db = open(&live, options.clone());
    // Two tables, one big and one small, always written together.
    for index in 0..2000u64 {
        let mut batch = Batch::new();
        NAMES.put(&mut batch, "last", &index.to_string());
        COUNTS.put(&mut batch, &0, &index);
        QUEUE.put(
            &mut batch,
            &index.to_be_bytes().to_vec(),
            &Raw(vec![7; 512]),
        );
        db.write(&batch, false).unwrap();
    }
    kill_and_copy(&live, &cut);
    let after = open(&cut, options);
    let last = COUNTS
        .get(&after, &0)
        .unwrap()
        .expect("something was flushed");
    assert_eq!(NAMES.get(&after, "last").unwrap(), Some(last.to_string()));
    let newest = QUEUE.scan_range(&after, &KeyRange::all(), true, 1).unwrap();
    assert_eq!(newest[0].0, last.to_be_bytes());
}

#[test]
fn a_synced_write_without_wal_is_durable_too() {
    let dir = tempfile::tempdir().unwrap();
    let (live, cut) = (dir.path().join("live"), dir.path().join("cut"));
    let db = open(&live, DbOptions::without_wal());
    set(&db, "a", "kept", true);
    kill_and_copy(&live, &cut);
    let after = open(&cut, DbOptions::without_wal());
    assert_eq!(NAMES.get(&after, "a").unwrap().as_deref(), Some("kept"));
}

#[test]
fn a_checkpoint_is_complete_hard_linked_and_immutable() {
    let dir = tempfile::tempdir().unwrap();
    let (live, copy) = (dir.path().join("live"), dir.path().join("copy"));
    let db = open(&live, DbOptions::without_wal());
    set(&db, "a", "old", false);
    db.checkpoint(&copy).unwrap();
    set(&db, "a", "new", false);
    let shared = fs::read_dir(&copy).unwrap().filter(|entry| {
        let path = entry.as_ref().unwrap().path();
        let twin = live.join(path.file_name().unwrap());
        let is_sst = path.extension().is_some_and(|ext| ext == "sst");
        let inode = |path: &Path| fs::metadata(path).map(|meta| meta.ino()).ok();
        is_sst && inode(&path) == inode(&twin)
    });
    assert!(shared.count() >= 2);
    let tables = [NAMES.spec(), COUNTS.spec()];
    let old = Db::open_read_only(&copy, &tables, DbOptions::default()).unwrap();
    assert_eq!(NAMES.get(&old, "a").unwrap().as_deref(), Some("old"));
    assert_eq!(NAMES.get(&db, "a").unwrap().as_deref(), Some("new"));
    let mut batch = Batch::new();
    NAMES.put(&mut batch, "b", &"x".to_owned());
    assert!(old.write(&batch, false).is_err());
    assert!(db.checkpoint(&copy).is_err());
}

#[test]
fn a_database_within_a_low_limit_of_files_opens_each_only_once() {
    let dir = tempfile::tempdir().unwrap();
    let (live, copy) = (dir.path().join("live"), dir.path().join("copy"));
    // Files of different tables are never merged.
    let tables = (0..40).map(|n| Table::<u64, u64>::new(n.to_string().leak()));
    let tables = Vec::from_iter(tables);
    let specs = Vec::from_iter(tables.iter().map(|it| it.spec()));
    let db = Db::open(&live, &specs, DbOptions::default()).unwrap();
    let mut batch = Batch::new();
    tables.iter().for_each(|it| it.put(&mut batch, &1, &1));
    db.write(&batch, false).unwrap();
    db.flush().unwrap();
    db.checkpoint(&copy).unwrap();
    let options = DbOptions {
        max_open_files: 64,
        ..DbOptions::default()
    };
    let old = Db::open_read_only(&copy, &specs, options).unwrap();
    let has_all = || tables.iter().all(|it| it.contains(&old, &1).unwrap());
    assert!(has_all());
    assert!(fs::read_dir(&copy).unwrap().count() > tables.len());
    fs::remove_dir_all(&copy).unwrap();
    assert!(has_all());
}

#[test]
fn tables_newer_than_a_checkpoint_read_as_empty_in_it() {
    let dir = tempfile::tempdir().unwrap();
    let (live, copy) = (dir.path().join("live"), dir.path().join("copy"));
    let db = Db::open(&live, &[NAMES.spec()], DbOptions::default()).unwrap();
    set_name(&db, "a");
    db.checkpoint(&copy).unwrap();
    let tables = [NAMES.spec(), COUNTS.spec()];
    let old = Db::open_read_only(&copy, &tables, DbOptions::default()).unwrap();
    assert!(NAMES.contains(&old, "a").unwrap());
    assert_eq!(COUNTS.get(&old, &1).unwrap(), None);
    assert!(COUNTS.scan(&old, &Keys::all(), 5).unwrap().is_empty());
    assert_eq!(COUNTS.multi_get(&old, &[1, 2]).unwrap(), [None, None]);
}

fn set_name(db: &Db, key: &str) {
    let mut batch = Batch::new();
    NAMES.put(&mut batch, key, &key.to_owned());
    db.write(&batch, false).unwrap();
}

#[test]
fn scans_are_bounded_ordered_and_go_both_ways() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(dir.path(), DbOptions::default());
    for key in ["a/1", "a/2", "a/3", "b/1"] {
        set_name(&db, key);
    }
    let keys =
        |rows: Vec<(String, String)>| rows.into_iter().map(|(key, _)| key).collect::<Vec<_>>();
    let scan = |from: &[u8], limit| {
        keys(
            NAMES
                .scan_range(&db, &KeyRange::prefix(b"a/").from(from), false, limit)
                .unwrap(),
        )
    };
    assert_eq!(scan(b"", 10), ["a/1", "a/2", "a/3"]);
    assert_eq!(scan(b"", 2), ["a/1", "a/2"]);
    assert_eq!(scan(b"a/2", 10), ["a/2", "a/3"]);
    assert_eq!(scan(b"", 0), [""; 0]);
    let back = NAMES
        .scan_range(&db, &KeyRange::prefix(b"a/"), true, 2)
        .unwrap();
    assert_eq!(keys(back), ["a/3", "a/2"]);
    let below = |at: &[u8]| db.last_at_or_below(NAMES.name(), b"a/", at).unwrap();
    assert_eq!(below(b"a/25").unwrap().0, b"a/2");
    assert_eq!(below(b"a/2").unwrap().0, b"a/2");
    assert!(below(b"a/0").is_none());
}

#[test]
fn an_overlay_over_a_database_becomes_one_batch() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(dir.path(), DbOptions::without_wal());
    for key in ["a", "b", "c"] {
        set_name(&db, key);
    }
    let mut overlay = Overlay::new(&db);
    NAMES.delete(&mut overlay, "b");
    NAMES.put(&mut overlay, "bb", &"new".to_owned());
    assert!(!NAMES.contains(&overlay, "b").unwrap());
    let seen = NAMES.scan(&overlay, &Keys::all(), 10).unwrap();
    let keys: Vec<_> = seen.iter().map(|(key, _)| key.as_str()).collect();
    assert_eq!(keys, ["a", "bb", "c"]);
    assert!(NAMES.contains(&db, "b").unwrap());
    let batch = overlay.into_batch();
    db.write(&batch, false).unwrap();
    assert_eq!(NAMES.scan(&db, &Keys::all(), 10).unwrap(), seen);
}

#[test]
fn a_snapshot_ignores_later_writes() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(dir.path(), DbOptions::default());
    set(&db, "a", "before", false);
    let snapshot = db.snapshot();
    set(&db, "a", "after", false);
    set(&db, "b", "after", false);
    assert_eq!(
        NAMES.get(&snapshot, "a").unwrap().as_deref(),
        Some("before")
    );
    assert_eq!(NAMES.scan(&snapshot, &Keys::all(), 10).unwrap().len(), 1);
}

#[test]
fn memory_only_reads_never_touch_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(dir.path(), DbOptions::default());
    set(&db, "a", "1", true);
    let value = |found: Result<Option<String>, KvError>| found.unwrap();
    assert_eq!(
        value(NAMES.get(&db.snapshot_in_memory(), "a")),
        Some("1".to_owned())
    );
    assert_eq!(value(NAMES.get(&db.snapshot_in_memory(), "b")), None);
    db.flush().unwrap();
    drop(db);
    let db = open(dir.path(), DbOptions::default());
    let cold = NAMES.get(&db.snapshot_in_memory(), "a");
    assert!(matches!(cold, Err(KvError::NotInMemory)), "{cold:?}");
    let cold = db.snapshot_in_memory().scan("names", b"", b"", 9);
    assert!(matches!(cold, Err(KvError::NotInMemory)), "{cold:?}");
    // A compaction may replace the file once, between the two reads.
    let warm = (0..2).find_map(|_| {
        assert_eq!(value(NAMES.get(&db.snapshot(), "a")), Some("1".to_owned()));
        NAMES.get(&db.snapshot_in_memory(), "a").ok()
    });
    assert_eq!(warm, Some(Some("1".to_owned())));
}

#[test]
fn multi_get_preserves_the_order_of_keys() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(dir.path(), DbOptions::default());
    set_name(&db, "a");
    set_name(&db, "c");
    let keys = ["c", "b", "a"].map(str::to_owned);
    let got = NAMES.multi_get(&db, &keys).unwrap();
    assert_eq!(got, [Some("c".to_owned()), None, Some("a".to_owned())]);
}

#[test]
fn a_refused_open_leaves_the_files_of_the_holder_alone() {
    let dir = tempfile::tempdir().unwrap();
    let _db = open(dir.path(), DbOptions::default());
    let log = || std::os::unix::fs::MetadataExt::ino(&dir.path().join("LOG").metadata().unwrap());
    let before = log();
    Db::open(dir.path(), &[NAMES.spec()], DbOptions::default()).unwrap_err();
    assert_eq!(log(), before);
}

#[test]
fn lock_conflicts_unknown_tables_and_bad_rows_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(dir.path(), DbOptions::default());
    let second = Db::open(dir.path(), &[NAMES.spec()], DbOptions::default());
    let text = second.unwrap_err().to_string();
    assert!(text.contains(&dir.path().display().to_string()), "{text}");
    assert!(text.contains("in use by this process"), "{text}");
    let unknown = db.get("nowhere", b"k");
    assert!(matches!(unknown, Err(KvError::UnknownTable { .. })));
    let mut batch = Batch::new();
    batch.put(COUNTS.name(), b"short".to_vec(), vec![]);
    db.write(&batch, false).unwrap();
    let error = COUNTS.scan(&db, &Keys::all(), 1).unwrap_err();
    assert!(
        matches!(error, KvError::Codec { .. }) && error.to_string().contains("counts"),
        "{error}"
    );
}

/// Shares a column family with the other numbers.
struct Tenth(u64);

impl EncodeKey for Tenth {
    fn encode_to(&self, out: &mut Vec<u8>) {
        self.0.encode_to(out);
    }
}

impl KeyCodec for Tenth {
    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        u64::decode(bytes).map(Self)
    }

    fn is_foreign(bytes: &[u8]) -> bool {
        !u64::decode(bytes).unwrap().is_multiple_of(10)
    }
}

#[test]
fn a_scan_fills_its_pages_between_the_rows_of_another_table() {
    const TENTHS: Table<Tenth, u64> = Table::new(COUNTS.name());
    let dir = tempfile::tempdir().unwrap();
    let db = open(dir.path(), DbOptions::default());
    let mut batch = Batch::new();
    (0..6000).for_each(|n| COUNTS.put(&mut batch, &n, &n));
    db.write(&batch, false).unwrap();
    let page = TENTHS
        .scan_keys(&db, &Keys::all().after(&Tenth(10)), 3)
        .unwrap();
    assert!(page.iter().map(|key| key.0).eq([20, 30, 40]));
    let mut seen = Vec::new();
    let collect = |_, row| {
        seen.push(row);
        Ok(())
    };
    TENTHS.for_each(&db, Keys::all(), collect).unwrap();
    assert!(seen.into_iter().eq((0..6000).step_by(10)));
}

#[test]
fn a_checkpoint_copies_a_file_once_when_that_has_no_room_for_links() {
    let dir = tempfile::tempdir().unwrap();
    let tables = [crate::TableSpec::lookup("rows")];
    let db = Db::open(&dir.path().join("db"), &tables, DbOptions::without_wal()).unwrap();
    let mut batch = Batch::default();
    batch.put("rows", b"key".to_vec(), b"value".to_vec());
    db.write(&batch, true).unwrap();
    let mut files = std::fs::read_dir(db.path())
        .unwrap()
        .map(|it| it.unwrap().path());
    let file = files
        .find(|it| it.extension().is_some_and(|end| end == "sst"))
        .unwrap();
    let link = |n: u32| std::fs::hard_link(&file, dir.path().join(n.to_string()));
    // XFS and tmpfs allow billions.
    let is_full = (0..66_000).try_for_each(link).is_err();
    for name in ["first", "second"] {
        db.checkpoint(&dir.path().join(name)).unwrap();
        let copy = Db::open_read_only(&dir.path().join(name), &tables, DbOptions::default());
        assert_eq!(
            copy.unwrap().get("rows", b"key").unwrap().unwrap(),
            b"value"
        );
    }
    assert_eq!(
        file.metadata().unwrap().nlink(),
        if is_full { 3 } else { 66_003 }
    );
}
