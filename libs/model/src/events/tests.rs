use ozone_proto::journal::JournalKind::{Directory, File, Special, Symlink};
use ozone_proto::journal::JournalOperation::{
    Create, Delete, DeleteVersion, Link, Rename, Rights, Undelete, Write,
};
use ozone_proto::journal::JournalPosition;
use serde_json::{Value, json};

use super::*;

fn entry(operation: JournalOperation, kind: JournalKind) -> JournalEntry {
    JournalEntry {
        operation: operation.into(),
        kind: kind.into(),
        path: "a".into(),
        new_path: "b".into(),
        ..Default::default()
    }
}

fn changed(mut entry: JournalEntry, change: impl FnOnce(&mut JournalEntry)) -> JournalEntry {
    change(&mut entry);
    entry
}

fn shown(entry: &JournalEntry, dialect: Dialect) -> String {
    let events = of_entry(entry, dialect).into_iter();
    let lines: Vec<_> = events
        .map(|it| format!("{:?} {}", it.name, it.key))
        .collect();
    lines.join(", ")
}

#[track_caller]
fn check(entry: JournalEntry, expected: &str) {
    assert_eq!(shown(&entry, Dialect::Amazon), expected);
    assert_eq!(shown(&entry, Dialect::Minio), expected);
}

fn record(entry: &JournalEntry, dialect: Dialect) -> Value {
    let source = Source {
        bucket: "photos",
        owner: "ann",
        region: "us-east-1",
        configuration: "index",
    };
    of_entry(entry, dialect)[0].record(&source, dialect)
}

#[test]
fn a_file_is_announced_only_when_it_is_finished() {
    let unfinished = |operation| changed(entry(operation, File), |it| it.is_unfinished = true);
    check(entry(Create, File), "");
    check(unfinished(Link), "");
    check(unfinished(Rename), "Delete a");
    check(entry(Write, File), "Put a");
    check(entry(Link, File), "Put a");
    check(entry(Undelete, File), "Put a");
    check(entry(Rename, File), "Delete a, Put b");
    check(entry(Rights, File), "");
    let from = |source| changed(entry(Write, File), |it| it.set_source(source));
    check(from(WriteSource::Copy), "Copy a");
    check(from(WriteSource::Multipart), "CompleteMultipartUpload a");
}

#[test]
fn only_the_names_that_s3_lists_have_events() {
    for operation in [Create, Delete, Rename, Link, Undelete] {
        check(entry(operation, Symlink), "");
        check(entry(operation, Special), "");
        check(
            changed(entry(operation, Directory), |it| it.is_implied = true),
            "",
        );
    }
    check(entry(Create, Directory), "Put a/");
    check(entry(Rename, Directory), "Delete a/, Put b/");
    check(
        changed(entry(Delete, Directory), |it| it.path = "a/".into()),
        "Delete a/",
    );
    check(
        changed(entry(Rename, File), |it| it.path = vec![0xff].into()),
        "Put b",
    );
    check(
        changed(entry(Rename, Symlink), |it| it.replaced_id = 7),
        "Delete b",
    );
}

#[test]
fn an_exchange_removes_no_key_that_stays() {
    let exchange = |kind, other| {
        changed(entry(Rename, kind), |it| {
            (it.is_exchange, it.replaced_id) = (true, 7);
            it.set_replaced_kind(other);
        })
    };
    check(exchange(File, File), "Put b");
    check(exchange(File, Symlink), "Delete a, Put b");
    check(exchange(Symlink, File), "");
    check(exchange(File, Directory), "Delete a, Put b");
}

#[test]
fn the_stream_omits_the_deletion_of_an_old_version() {
    let old = entry(DeleteVersion, File);
    assert_eq!(shown(&old, Dialect::Amazon), "Delete a");
    assert_eq!(shown(&old, Dialect::Minio), "");
    check(
        changed(entry(Delete, File), |it| it.is_delete_marker = true),
        "DeleteMarkerCreated a",
    );
}

#[test]
fn filters_match_the_raw_key_without_wildcards() {
    let entry = changed(entry(Write, File), |it| it.path = "my docs/a.txt".into());
    let event = &of_entry(&entry, Dialect::Amazon)[0];
    let matches = |pattern: &str, prefix, suffix| event.matches(&[pattern.into()], prefix, suffix);
    assert!(matches("s3:ObjectCreated:*", "my d", ".txt"));
    assert!(matches("s3:ObjectCreated:Put", "", ""));
    assert!(!matches("s3:ObjectCreated:*", "my+d", ""));
    assert!(!matches("s3:ObjectCreated:*", "", "*.txt"));
    for other in [
        "s3:ObjectCreated:Copy",
        "s3:ObjectRemoved:*",
        "s3:*",
        "s3:ObjectCreated:P*",
        "",
    ] {
        assert!(!matches(other, "", ""), "{other}");
    }
    assert!(is_sent("s3:ObjectRemoved:*") && !is_sent("s3:ObjectAccessed:*"));
}

#[test]
fn a_record_for_amazon_has_all_fields_also_for_an_empty_file_without_a_client() {
    let entry = JournalEntry {
        position: Some(JournalPosition {
            index: 255,
            ordinal: 2,
        }),
        time_ms: 1_700_000_000_050,
        user: "bob".into(),
        interface: "mount".into(),
        path: "my docs/1+ü.txt".into(),
        etag: "e".into(),
        ..entry(Write, File)
    };
    let sequencer = "00000000000000FF00000002";
    let expected = json!({
        "eventVersion": "2.1", "eventSource": "aws:s3", "awsRegion": "us-east-1",
        "eventTime": "2023-11-14T22:13:20.050Z", "eventName": "ObjectCreated:Put",
        "userIdentity": {"principalId": "bob"},
        "requestParameters": {"sourceIPAddress": "s3.amazonaws.com"},
        "responseElements": {"x-amz-request-id": sequencer, "x-amz-id-2": sequencer},
        "s3": {
            "s3SchemaVersion": "1.0", "configurationId": "index",
            "bucket": {"name": "photos", "ownerIdentity": {"principalId": "ann"}, "arn": "arn:aws:s3:::photos"},
            "object": {"key": "my+docs/1%2B%C3%BC.txt", "sequencer": sequencer, "size": 0, "eTag": "e"},
        },
        "source": {"host": "", "port": "", "userAgent": "mount"},
    });
    assert_eq!(record(&entry, Dialect::Amazon), expected);
}

#[test]
fn the_stream_escapes_only_the_keys_that_mc_unescapes() {
    for (key, sent) in [
        ("my docs/1+1%20", "my docs/1+1%20"),
        ("my docs/a%2Fb", "my+docs%2Fa%252Fb"),
        ("a%2Fb", "%2Fa%252Fb"),
    ] {
        let entry = changed(entry(Delete, File), |it| it.path = key.into());
        let record = record(&entry, Dialect::Minio);
        assert_eq!(record["eventName"], "s3:ObjectRemoved:Delete");
        assert_eq!(record["s3"]["object"]["key"], sent);
        assert_eq!(record["s3"]["object"].get("size"), None);
    }
}
