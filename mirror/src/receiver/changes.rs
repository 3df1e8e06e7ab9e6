//! Orders the changes of a round so that each path is valid when the target gets it.
//!
//! Old paths are staged first: files, and then directories from the deepest up. New paths follow in the opposite order.
//! Memory holds the changed directories and a reference to each staged file.

use std::cmp::Reverse;
use std::collections::HashMap;

use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use ozone_client::proto::{EntryChange, InodeKind, InodeRow, StagedEntry, TreeEntry};

use super::writer::Writer;
use crate::error::Result;
use crate::source::{Base, Entry, Round, is_successor};

/// A replacement of a larger file may share most of its blocks, so the target patches its copy.
const PATCHED_SIZE: u64 = 4 << 20;

/// The result of the first pass over the changes.
#[derive(Default)]
pub(super) struct Plan {
    /// Whether the target may alter a file that the source has replaced. It must not alter a version.
    patches: bool,
    directories: Vec<TreeEntry>,
    staged: HashMap<u64, Base>,
}

impl Plan {
    /// Also stages the old paths with `writer`. That is `None` once the target may have new paths.
    pub(super) async fn make(
        round: &Round<'_>,
        writer: Option<&Writer>,
        patches: bool,
    ) -> Result<Self> {
        let (mut plan, mut directories) = (
            Self {
                patches,
                ..Self::default()
            },
            Vec::new(),
        );
        let mut pages = round.changes();
        while let Some(page) = pages.try_next().await? {
            round
                .meter
                .count_removed(page.iter().filter(|it| it.new.is_none()).count() as u64);
            let mut files = Vec::new();
            for change in page {
                match change.old.as_ref().zip(plan.staging(&change)) {
                    Some((old, staged)) if is_directory(old) => directories.push(staged),
                    Some((old, staged)) => {
                        plan.staged
                            .extend(Base::of(old).map(|base| (staged.source_id, base)));
                        files.push(staged);
                    }
                    None => {}
                }
                plan.directories.extend(change.new.filter(is_directory));
            }
            if let Some(writer) = writer {
                writer.stage(files).await?;
            }
        }
        directories.sort_by_key(|it| Reverse(it.path.len()));
        if let Some(writer) = writer {
            writer.stage(directories).await?;
        }
        plan.directories.sort_by_key(|it| it.path.len());
        Ok(plan)
    }

    /// Returns the new and changed entries.
    pub(super) fn entries<'a>(mut self, round: &'a Round<'_>) -> BoxStream<'a, Result<Entry>> {
        let directories = stream::iter(std::mem::take(&mut self.directories))
            .flat_map(move |entry| stream::iter(round.entries(vec![(entry, None)])));
        let files = round.selected(move |change| {
            let base = match self.keeps_inode(&change) {
                true => change.old.as_ref().and_then(Base::of),
                false => self
                    .staged
                    .get(&row_of(change.new.as_ref())?.object_id)
                    .cloned(),
            };
            Some((change.new.filter(|it| !is_directory(it))?, base))
        });
        directories.map(Ok).chain(files).boxed()
    }

    fn staging(&self, change: &EntryChange) -> Option<StagedEntry> {
        let (old, keeps_name) = (change.old.as_ref()?, self.keeps_inode(change));
        let has_links =
            !is_directory(old) && row_of(change.new.as_ref()).is_some_and(|it| it.nlink > 1);
        let source_id = old.row.as_ref()?.object_id;
        (has_links || !keeps_name).then(|| StagedEntry {
            path: old.path.to_vec().into(),
            source_id,
            keeps_name,
        })
    }

    /// Whether the name keeps its inode at the target.
    fn keeps_inode(&self, change: &EntryChange) -> bool {
        let Some((old, new)) = row_of(change.old.as_ref()).zip(row_of(change.new.as_ref())) else {
            return false;
        };
        let is_patchable = |row: &InodeRow| {
            row.kind() == InodeKind::File && row.nlink == 1 && row.size > PATCHED_SIZE
        };
        old.object_id == new.object_id
            || (self.patches && is_successor(old, new) && is_patchable(old) && is_patchable(new))
    }
}

fn row_of(entry: Option<&TreeEntry>) -> Option<&InodeRow> {
    entry?.row.as_ref()
}

fn is_directory(entry: &TreeEntry) -> bool {
    entry
        .row
        .as_ref()
        .is_some_and(|it| it.kind() == InodeKind::Directory)
}
