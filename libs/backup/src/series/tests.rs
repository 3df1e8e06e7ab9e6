use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use ozone_config::Config;
use ozone_kv::{Batch, Db, DbOptions, TableSpec, WriteTarget};
use ozone_proto::backup::Reason;
use uuid::Uuid;

use super::write::CHUNK_BYTES;
use super::*;
use crate::Location;
use crate::source::{Content, SourceFile};
use crate::store::Directory;

const TABLES: &[TableSpec] = &[TableSpec::lookup("rows")];

struct Rig {
    dir: tempfile::TempDir,
    series: Series,
}

impl Rig {
    fn new(is_encrypted: bool) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let key = dir.path().join("key");
        fs::write(&key, [b'k'; 32]).unwrap();
        let cipher = match is_encrypted {
            true => Cipher::from_file(&key).unwrap(),
            false => Cipher::plain(),
        };
        let store = Arc::new(Directory {
            root: dir.path().to_owned(),
            reserve: 0,
        });
        let series = Series::new(
            "om_1".to_owned(),
            store,
            Arc::new(cipher),
            CancellationToken::new(),
        );
        Self { dir, series }
    }

    /// Returns an immutable file.
    fn file(&self, name: &str, content: &[u8]) -> SourceFile {
        let fingerprint = self.series.cipher.chunk_name(content);
        let path = self.dir.path().join(&fingerprint);
        fs::write(&path, content).unwrap();
        SourceFile {
            name: format!("db/{name}"),
            content: Content::File(path, None),
            length: content.len() as u64,
            fingerprint: fingerprint.into(),
        }
    }

    fn add(&self, id: &str, reason: Reason, files: &[SourceFile]) -> BackupInfo {
        let info = BackupInfo {
            id: id.to_owned(),
            reason: reason.into(),
            ..BackupInfo::default()
        };
        self.series.add(info, files).unwrap()
    }

    fn chunk(&self, content: &[u8]) -> PathBuf {
        self.dir.path().join(
            self.series
                .object(CHUNKS, &self.series.cipher.chunk_name(content)),
        )
    }

    fn verify(&self, id: &str) -> Vec<Backup> {
        let inspection = Inspection {
            tables: TABLES,
            scratch: self.dir.path().join("scratch"),
        };
        let verified = self.series.verify(id, &inspection, &|_| ()).unwrap();
        assert!(!inspection.scratch.exists());
        verified
    }

    fn extract_newest(&self, to: &str) -> Result<PathBuf> {
        let (to, newest) = (self.dir.path().join(to), self.series.list()?.pop().unwrap());
        self.series
            .extract(&newest, "db", &to, &|_| ())
            .map(|()| to)
    }
}

#[test]
fn an_immutable_file_is_read_once_and_restored_as_links() {
    let rig = Rig::new(true);
    let large = vec![7; CHUNK_BYTES as usize + 1];
    let files = [
        rig.file("a", &large),
        rig.file("snapshot/a", &large),
        rig.file("empty", b""),
    ];
    assert_eq!(rig.add("1", Reason::Manual, &files).bytes, CHUNK_BYTES + 1);
    fs::remove_file(rig.dir.path().join(rig.series.cipher.chunk_name(&large))).unwrap();
    assert_eq!(rig.add("2", Reason::Manual, &files).added_bytes, 0);
    let out = rig.extract_newest("out").unwrap();
    assert!(fs::read(out.join("snapshot/a")).unwrap() == large);
    assert_eq!(out.join("a").metadata().unwrap().nlink(), 2);
    assert_eq!(fs::read(out.join("empty")).unwrap(), b"");
}

#[test]
fn backups_for_compaction_displace_no_others() {
    let rig = Rig::new(false);
    for (ids, reason) in [
        (["c", "b", "a"], Reason::Scheduled),
        (["x", "y", "z"], Reason::Compaction),
    ] {
        for id in ids {
            rig.add(
                id,
                reason,
                &[
                    rig.file("own", id.as_bytes()),
                    rig.file("shared", b"shared"),
                ],
            );
            rig.series.prune(2).unwrap();
        }
    }
    let kept = rig.verify("");
    let kept: Vec<_> = kept
        .iter()
        .map(|it| (&*it.info.id, &*it.info.damage))
        .collect();
    assert_eq!(kept, [("b", ""), ("a", ""), ("z", "")]);
    assert_eq!(rig.series.names(CHUNKS).unwrap().len(), 4);
}

#[test]
fn a_later_backup_of_an_abandoned_history_is_not_the_most_recent() {
    let rig = Rig::new(false);
    for (id, epoch, index, created_ms) in [
        ("current", 7, 20, 1),
        ("fast-clock", 7, 10, 2),
        ("abandoned", 0, 30, 3),
    ] {
        let info = BackupInfo {
            id: id.to_owned(),
            epoch,
            index,
            created_ms,
            ..BackupInfo::default()
        };
        rig.series.add(info, &[]).unwrap();
    }
    let all = rig.series.list().unwrap();
    let best = all.iter().max_by_key(|it| it.recency()).unwrap();
    assert_eq!(best.info.id, "current");
    assert_eq!(best.before_epoch(&all).unwrap().info.id, "abandoned");
}

#[test]
fn only_the_oldest_series_of_former_members_and_keys_are_deleted() {
    let (rig, place) = (Rig::new(true), tempfile::tempdir().unwrap());
    let add = |service: &str, member: u128, key: &str, cluster: &str, created_ms: u64| {
        let name = format!("{service}_{}_{key}", Uuid::from_u128(member));
        let store = Arc::new(Directory {
            root: place.path().to_owned(),
            reserve: 0,
        });
        let series = Series {
            name,
            store,
            ..rig.series.clone()
        };
        let info = BackupInfo {
            id: "1".to_owned(),
            cluster_id: cluster.to_owned(),
            created_ms,
            ..BackupInfo::default()
        };
        series.add(info, &[rig.file("a", b"a")]).unwrap();
        place.path().join(series.name)
    };
    let deleted = [
        add("om", 1, "old", "ours", 1),
        add("om", 3, "plain", "ours", 9),
    ];
    let mut kept = vec![
        add("om", 1, "plain", "ours", 2),
        add("om", 2, "other", "ours", 1),
        add("om", 4, "plain", "theirs", 1),
        add("scm", 5, "plain", "ours", 1),
    ];
    kept.extend((10..16).map(|n| add("om", n, "old", "ours", 10)));
    let location = Location::parse(place.path().to_str().unwrap(), &Config::default());
    let repository = location.unwrap().open().unwrap();
    repository
        .prune_former("ours", "om", &[1, 2].map(Uuid::from_u128))
        .unwrap();
    assert!(deleted.iter().all(|dir| !dir.exists()));
    assert!(kept.iter().all(|dir| dir.join("manifests/1").exists()));
}

#[test]
fn an_exchanged_chunk_is_found_and_written_again() {
    for rig in [false, true].map(Rig::new) {
        let files = [rig.file("a", b"one"), rig.file("b", b"two")];
        rig.add("1", Reason::Manual, &files);
        fs::copy(rig.chunk(b"two"), rig.chunk(b"one")).unwrap();
        assert!(matches!(
            rig.extract_newest("bad"),
            Err(BackupError::Damaged(_))
        ));
        rig.series.mark_corrupt(&rig.verify("1")).unwrap();
        assert_ne!(rig.series.list().unwrap()[0].info.damage, "");
        assert_eq!(rig.add("2", Reason::Manual, &files).added_bytes, 3);
        assert_eq!(rig.verify("1")[0].info.damage, "");
    }
}

#[test]
fn a_manifest_cannot_write_outside_the_target() {
    let rig = Rig::new(false);
    rig.add("1", Reason::Manual, &[rig.file("../outside", b"x")]);
    assert!(matches!(
        rig.extract_newest("out"),
        Err(BackupError::Damaged(_))
    ));
}

#[test]
fn a_local_store_leaves_its_reserve_free() {
    let dir = tempfile::tempdir().unwrap();
    let store = Directory {
        root: dir.path().to_owned(),
        reserve: 1 << 60,
    };
    assert!(matches!(
        store.put("a/b", vec![1]),
        Err(BackupError::NoSpace { .. })
    ));
}

#[test]
fn a_backup_of_a_corrupt_database_or_snapshot_fails_its_verification() {
    let rig = Rig::new(true);
    let path = rig.dir.path().join("live");
    let (db, mut batch) = (
        Db::open(&path, TABLES, DbOptions::without_wal()),
        Batch::default(),
    );
    for n in 0..1000_u32 {
        batch.put("rows", n.to_be_bytes().to_vec(), vec![7; 996]);
    }
    let (db, copy) = (db.unwrap(), rig.dir.path().join("copy"));
    db.write(&batch, true).unwrap();
    db.checkpoint(&copy).unwrap();
    let files = |folder: &str, is_corrupt: bool| {
        Vec::from_iter(fs::read_dir(&copy).unwrap().map(|entry| {
            let entry = entry.unwrap();
            let name = entry.file_name().into_string().unwrap();
            let mut content = fs::read(entry.path()).unwrap();
            if is_corrupt && name.ends_with(".sst") {
                let middle = content.len() / 2;
                content[middle] ^= 1;
            }
            rig.file(&format!("{folder}{name}"), &content)
        }))
    };
    for (id, in_live, in_snapshot) in [
        ("1", false, false),
        ("2", true, false),
        ("3", false, true),
        ("4", false, false),
    ] {
        let mut all = files("", in_live);
        all.extend(files("snapshot/", in_snapshot));
        rig.add(id, Reason::Manual, &all);
    }
    let damage = Vec::from_iter(rig.verify("").into_iter().map(|it| it.info.damage));
    assert_eq!([&damage[0], &damage[3]], ["", ""]);
    for found in &damage[1..3] {
        assert!(found.contains("database is corrupt"), "{found}");
    }
}

#[test]
fn a_restore_must_not_undo_a_revocation_that_another_backup_has() {
    let info = |(epoch, index, revoked_index)| BackupInfo {
        epoch,
        index,
        revoked_index,
        ..BackupInfo::default()
    };
    for (own, other, is_refused) in [
        ((1, 10, 5), (1, 20, 15), true),
        ((1, 10, 5), (1, 20, 5), false),
        // Release 0.6.0 has not recorded the revocation at index 5.
        ((1, 10, 0), (1, 20, 5), false),
        ((1, 10, 5), (2, 9, 8), true),
        ((1, 10, 5), (2, 20, 5), false),
        // An earlier restore has undone that one.
        ((2, 10, 5), (1, 20, 15), false),
    ] {
        let rig = Rig::new(false);
        let named = BackupInfo {
            id: "own".to_owned(),
            ..info(own)
        };
        rig.series.add(named, &[]).unwrap();
        let mut backup = rig.series.list().unwrap().remove(0);
        backup.compare_revocations(&[info(own), info(other)]);
        let outcome = backup.check_revocations();
        assert_eq!(outcome.is_err(), is_refused, "{own:?} {other:?}");
    }
}
