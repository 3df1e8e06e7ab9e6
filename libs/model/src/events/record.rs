//! An event as JSON. Amazon's consumers refuse a record that lacks a field, whichever interface has made the change.

use ozone_proto::journal::{JournalKind, JournalOperation};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::macros::format_description;

use super::{Dialect, Event};

/// The ETag of a directory: the MD5 of no bytes.
const EMPTY_ETAG: &str = "d41d8cd98f00b204e9800998ecf8427e";

/// Where an event comes from.
#[derive(Debug, Clone, Copy, Default)]
pub struct Source<'a> {
    /// The name of the bucket.
    pub bucket: &'a str,
    /// The owner of the bucket.
    pub owner: &'a str,
    /// The region that the consumer expects.
    pub region: &'a str,
    /// The id of the rule that selects the event.
    pub configuration: &'a str,
}

impl Event<'_> {
    /// Returns one element of the list `Records`.
    pub fn record(&self, source: &Source<'_>, dialect: Dialect) -> Value {
        let entry = self.entry;
        let position = entry.position.unwrap_or_default();
        // Consumers order the events of a key by comparing these as text.
        let sequencer = format!("{:016X}{:08X}", position.index, position.ordinal);
        let name = self.name.as_str();
        let (origin, name, key) = match dialect {
            Dialect::Amazon => ("aws:s3", name.trim_start_matches("s3:"), escape(&self.key)),
            Dialect::Minio => ("minio:s3", name, for_mc(&self.key)),
        };
        let mut object = json!({ "key": key, "sequencer": sequencer });
        if !self.name.is_removal() {
            let (size, etag) = match entry.kind() {
                JournalKind::Directory => (0, EMPTY_ETAG),
                _ => (entry.size, entry.etag.as_str()),
            };
            object["size"] = size.into();
            object["eTag"] = etag.into();
        }
        // The version of a rename is that of the new key.
        let is_old_key = self.name.is_removal() && entry.operation() == JournalOperation::Rename;
        if !entry.version_id.is_empty() && !is_old_key {
            object["versionId"] = entry.version_id.as_str().into();
        }
        let address = match entry.host.as_str() {
            "" => "s3.amazonaws.com",
            host => host,
        };
        json!({
            "eventVersion": "2.1",
            "eventSource": origin,
            "awsRegion": source.region,
            "eventTime": time_of(entry.time_ms),
            "eventName": name,
            "userIdentity": { "principalId": entry.user },
            "requestParameters": { "sourceIPAddress": address },
            "responseElements": { "x-amz-request-id": sequencer, "x-amz-id-2": sequencer },
            "s3": {
                "s3SchemaVersion": "1.0",
                "configurationId": source.configuration,
                "bucket": {
                    "name": source.bucket,
                    "ownerIdentity": { "principalId": source.owner },
                    "arn": format!("arn:aws:s3:::{}", source.bucket),
                },
                "object": object,
            },
            "source": { "host": entry.host, "port": "", "userAgent": entry.interface },
        })
    }
}

fn time_of(ms: i64) -> String {
    let form =
        format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]Z");
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000);
    let time = time.unwrap_or(OffsetDateTime::UNIX_EPOCH);
    time.format(form).unwrap_or_default()
}

/// Escapes a key like a value in a query, but keeps its slashes.
fn escape(key: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'_')
        .remove(b'.')
        .remove(b'/')
        .remove(b' ');
    let escaped = utf8_percent_encode(key, ESCAPED).to_string();
    escaped.replace(' ', "+")
}

/// mc unescapes exactly the keys that contain `%2F`. An escaped key therefore needs a slash, and mc drops a leading one.
fn for_mc(key: &str) -> String {
    match (key.contains("%2F"), key.contains('/')) {
        (false, _) => key.to_owned(),
        (true, true) => escape(key).replace('/', "%2F"),
        (true, false) => format!("%2F{}", escape(key)),
    }
}
