//! Removes the secrets of encrypted extents from rows (docs/operations/security.md).

use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{InodeRow, PartRow, Secret};
use prost::Message;

use crate::tables;

/// Erases the secrets in a row, and returns whether it had any. Those in `extentTable` last until the file is purged.
pub(crate) fn drop_secrets(row: &mut InodeRow) -> bool {
    let mut had_any = false;
    for extent in &mut row.extents {
        had_any |= match &mut extent.source {
            Some(Source::Block(block)) => block.secret.take().is_some(),
            Some(Source::Inline(inline)) => inline.secret.take().is_some(),
            None => false,
        };
    }
    had_any
}

/// Returns the part of a secret that locates its windows. It has no key, so it may outlast a GDPR file and its snapshots.
pub(crate) fn framing_of(secret: Secret) -> Secret {
    Secret {
        shift: secret.shift,
        windows_end: secret.windows_end,
        ..Secret::default()
    }
}

/// Like [`drop_secrets`], but keeps the positions of the tags in blocks. References count tags, so a purge without them
/// would release too few bytes, and never free the block.
pub(crate) fn drop_keys(row: &mut InodeRow) {
    for extent in &mut row.extents {
        let has_tags = extent.framing().has_tags();
        match &mut extent.source {
            Some(Source::Block(block)) => {
                block.secret = block.secret.filter(|_| has_tags).map(framing_of);
            }
            Some(Source::Inline(inline)) => inline.secret = None,
            None => {}
        }
    }
}

/// Returns an encoded row of `table` as an observer may store it.
pub(crate) fn without_secrets(table: &str, value: Vec<u8>) -> Vec<u8> {
    fn strip<M: Message + Default>(value: Vec<u8>, had_any: impl Fn(&mut M) -> bool) -> Vec<u8> {
        match M::decode(&*value).map(|mut row| (had_any(&mut row), row)) {
            Ok((true, row)) => row.encode_to_vec(),
            _ => value,
        }
    }
    if [
        tables::FILE.name(),
        tables::KEY.name(),
        tables::INODE.name(),
    ]
    .contains(&table)
    {
        strip(value, drop_secrets)
    } else if table == tables::MULTIPART_PARTS.name() {
        strip(value, |part: &mut PartRow| {
            part.inode.as_mut().is_some_and(drop_secrets)
        })
    } else {
        value
    }
}
