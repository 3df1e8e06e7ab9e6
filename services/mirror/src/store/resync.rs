//! Protects the newer entries of an archive whose snapshot the source lacks (docs/design/snapshots.md).

use futures::{StreamExt, TryFutureExt, TryStreamExt};
use ozone_client::proto::{InodeKind, InodeRow, TreeEntry};

use super::format::Tree;
use super::head::Head;
use super::restore::entries;
use crate::compare::listing;
use crate::error::Result;
use crate::join::join;
use crate::meter::Meter;
use crate::resync::NewerEntries;
use crate::source::{Entry, Round, row_of};

const REMEDY: &str = "Save them with `ozone mirror restore`; with --discard-changes, they stay only for the time of --keep-for";

/// Refuses a round that would remove or replace entries which may be newer. Changes nothing.
pub(super) async fn check_older(head: &Head, round: &Round<'_>) -> Result<()> {
    let Some(tree) = head.manifest.complete.clone() else {
        return Ok(());
    };
    let tree = Tree {
        has_skips: false,
        ..tree
    };
    let meter = Meter::new(None);
    let mut pairs = join(|| {
        let stored = entries(head.store.clone(), &tree, &meter).try_flatten_stream();
        [listing(round), stored.map_ok(tree_entry).boxed()]
    });
    // A source may have lost changes of a file and then changed it again. Only a kept round makes its replacement harmless.
    let mut newer = NewerEntries::after(if head.manifest.keep_ms > 0 {
        u64::MAX
    } else {
        0
    });
    while let Some(pair) = pairs.try_next().await? {
        let [original, copy] = pair.each_ref().map(|it| row_of(it.as_ref()).map(content));
        newer.judge(&pair, original == copy);
    }
    newer.check(&head.store.url, REMEDY)
}

/// Identifies the content. The index has the source's own rows, and a restored OM repeats no id or version.
fn content(row: &InodeRow) -> Option<[u64; 3]> {
    (row.kind() != InodeKind::Directory).then(|| [row.first_id(), row.data_version, row.size])
}

fn tree_entry(entry: Entry) -> TreeEntry {
    TreeEntry {
        path: entry.path,
        row: Some(entry.row),
        r#ref: None,
    }
}
