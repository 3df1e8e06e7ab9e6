//! Segment salts, segment headers and the format version.

use std::fs;

use ozone_common::checksum::{crc32c, crc32c_parts};

use super::damage::{expect_corrupt, offset, write_batches};
use super::*;
use crate::log::frame::{self, FRAME_HEADER, Salt};
use crate::log::segment::{FILE_HEADER, SegmentName, read_salt};

/// Returns a blank entry in format version 1, which has no salt.
fn unsalted_frame(index: u64, synced: u64) -> Vec<u8> {
    let (length, kind) = ([0; 4], [0; 4]);
    let fields = [index, 1, synced].map(u64::to_le_bytes).concat();
    let crc = crc32c_parts(&[&length, &kind, &fields]).to_le_bytes();
    [&b"OZEF"[..], &length, &crc, &kind, &fields].concat()
}

/// Returns a frame which claims that the whole segment was fsynced.
fn forged_frame(salt: Salt, offset: u64) -> Vec<u8> {
    let mut buf = Vec::new();
    frame::encode(&entry(1, 4, 100), salt, offset, u64::MAX, &mut buf);
    buf
}

/// Returns a log of three entries and a fourth whose frame header never reached the disk. `payload` builds the fourth
/// command from the segment's salt and the command's file offset.
async fn torn_log(payload: fn(Salt, u64) -> Vec<u8>) -> Fixture {
    let fixture = Fixture::real();
    write_batches(&fixture, &[3]).await;
    let path = fixture.path("log_inprogress_0");
    let salt = read_salt(&fs::read(&path).unwrap(), 0).unwrap();
    let command = payload(salt, offset(3) + FRAME_HEADER as u64);
    let torn = Entry {
        log_id: log_id(1, 3),
        payload: EntryPayload::Normal(Proposal::Command(command.into())),
    };
    append(&mut fixture.open().unwrap(), vec![torn])
        .await
        .unwrap();
    let mut content = fs::read(&path).unwrap();
    content[offset(3) as usize..][..FRAME_HEADER].fill(0);
    fs::write(&path, content).unwrap();
    fixture
}

#[tokio::test]
async fn frames_in_the_payload_of_a_torn_entry_are_ignored() {
    let payloads: [fn(Salt, u64) -> Vec<u8>; 5] = [
        |_, _| unsalted_frame(4, u64::MAX),
        |_, at| forged_frame(Salt::random(), at),
        |Salt { marker, seed }, at| {
            forged_frame(
                Salt {
                    marker,
                    seed: !seed,
                },
                at,
            )
        },
        |Salt { marker, seed }, at| {
            forged_frame(
                Salt {
                    marker: !marker,
                    seed,
                },
                at,
            )
        },
        // A copy of a frame from another offset of the same segment.
        |salt, _| forged_frame(salt, FILE_HEADER),
    ];
    let expected: Vec<_> = (0..3).map(|index| entry(1, index, 700)).collect();
    for (case, payload) in payloads.into_iter().enumerate() {
        let fixture = torn_log(payload).await;
        let mut log = fixture
            .open()
            .unwrap_or_else(|e| panic!("case {case}: {e}"));
        assert_eq!(read_all(&mut log).await, expected, "case {case}");
    }
    // Control: recovery does find a frame with the right salt and offset.
    assert_eq!(expect_corrupt(&torn_log(forged_frame).await).1, offset(3));
}

#[tokio::test]
async fn each_segment_has_its_own_salt() {
    let fixture = Fixture::real();
    write_batches(&fixture, &[300]).await;
    let mut salts = Vec::new();
    for name in fixture
        .files()
        .iter()
        .filter_map(|name| SegmentName::parse(name))
    {
        let content = fs::read(name.path(&fixture.dir)).unwrap();
        let salt = read_salt(&content, name.first).unwrap();
        assert!(!salts.contains(&salt));
        salts.push(salt);
    }
    assert!(salts.len() >= 3);
}

#[tokio::test]
async fn a_damaged_segment_header_is_refused_without_losing_entries() {
    let fixture = Fixture::real();
    write_batches(&fixture, &[3]).await;
    let path = fixture.path("log_inprogress_0");
    for at in 0..FILE_HEADER {
        flip_byte(&path, at);
        assert_eq!(expect_corrupt(&fixture).1, 0, "byte {at}");
        flip_byte(&path, at);
    }
    assert_eq!(read_all(&mut fixture.open().unwrap()).await.len(), 3);
}

#[test]
fn a_log_of_format_version_1_is_refused_and_left_unchanged() {
    let fixture = Fixture::real();
    let meta = format!("version=1\ncrc32c={:08x}\n", crc32c(b"version=1\n"));
    let segment = [&b"OZLOG\0\0\x01"[..], &[0; 8], &unsalted_frame(0, 16)].concat();
    let files = [
        ("log_inprogress_0", segment),
        ("raft-meta", meta.into_bytes()),
        ("segment.next", vec![0; 64]),
    ];
    fs::create_dir_all(&fixture.dir).unwrap();
    for (name, content) in &files {
        fs::write(fixture.dir.join(name), content).unwrap();
    }
    let error = fixture.open().map(drop).unwrap_err();
    assert!(
        matches!(error, RaftError::UnsupportedFormat { found: 1, .. }),
        "{error}"
    );
    assert!(
        error
            .to_string()
            .contains("start the release that wrote it")
    );
    assert_eq!(fixture.files().len(), files.len());
    for (name, content) in files {
        assert_eq!(fs::read(fixture.dir.join(name)).unwrap(), content, "{name}");
    }
}
