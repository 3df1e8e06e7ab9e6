//! The permanent S3 keys, without their secrets.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};

use ozone_kv::Keys;
use ozone_proto::monitor::KeyReport;
use prost::Message;

use crate::error::Result;
use crate::store::rows::Rows;
use crate::tables;

pub(super) fn by_user(rows: &impl Rows) -> Result<BTreeMap<String, Vec<KeyReport>>> {
    let mut keys = BTreeMap::<String, Vec<KeyReport>>::new();
    tables::S3_SECRET.for_each(rows, Keys::all(), |id, mut row| {
        if row.expires_ms == 0 {
            row.last_used_ms = 0;
            let (access_id, mut revision) = (id.to_string(), DefaultHasher::new());
            revision.write(&row.encode_to_vec());
            let user = if row.user.is_empty() {
                access_id.clone()
            } else {
                row.user
            };
            keys.entry(user).or_default().push(KeyReport {
                access_id,
                revision: revision.finish(),
            });
        }
        Ok(())
    })?;
    Ok(keys)
}
