//! The sizes for the console's treemap.
//!
//! The stored total of a directory includes the private directories at any depth below it. For an ordinary user, Recon
//! therefore walks down the tree, asks the OM about each directory, and adds up only those that the user may list.

use std::cmp::Reverse;
use std::collections::VecDeque;

use ozone_client::Objects;
use ozone_client::objects::{ListRequest, Page};
use ozone_proto::namespace::Usage;

use super::browse::{directory_prefix, is_denial, may_list};
use super::replies::browse::{Sizes, Tile};
use super::{Call, PAGE, Result, key_name};
use crate::namespace_copy::{Child, Folder, Node};

const TILES: usize = 60;
/// The requests to the OM for one reply, each about up to [`PAGE`] directories.
const MAX_ROUNDS: usize = 200;
/// The total of a prefix at this depth cannot be divided, because deeper prefixes of an object store have no totals.
const MAX_DEPTH: usize = 32;
/// The directories that one reply covers.
const MAX_DIRECTORIES: usize = 10_000;

#[derive(Default)]
struct Sums {
    usage: Usage,
    tiles: Vec<Child>,
    is_partial: bool,
}

/// The largest entries of a directory. `size` includes the smaller ones.
pub(super) async fn sizes(call: Call) -> Result<Sizes> {
    let mut sums = match call.visitor.reads_all() {
        true => of_everything(&call).await?,
        false => of_visible(&call).await?,
    };
    sums.tiles.sort_by_key(|it| Reverse(it.usage.size));
    let tile = |tile: Child| Tile {
        name: tile.name,
        is_directory: !tile.is_key,
        size: tile.usage.size,
    };
    Ok(Sizes {
        size: sums.usage.size,
        with_copies: sums.usage.space,
        files: sums.usage.names - sums.usage.directories,
        tiles: sums.tiles.into_iter().take(TILES).map(tile).collect(),
        complete: !sums.is_partial,
    })
}

async fn of_everything(call: &Call) -> Result<Sums> {
    let path = call.text("path").to_owned();
    call.read(move |view| {
        let Some(node) = view.resolve(&path)? else {
            return Ok(Sums::default());
        };
        let (tiles, is_complete) = view.children(&node, true)?;
        Ok(Sums {
            usage: view.usage(&node)?,
            tiles,
            is_partial: !is_complete,
        })
    })
    .await
}

async fn of_visible(call: &Call) -> Result<Sums> {
    let client = call.client().await?;
    let (objects, path) = (client.objects(), call.text("path").to_owned());
    let name = key_name(call.text("path"));
    let mut walk = Walk::default();
    if name.bucket.is_empty() {
        let buckets = call.read(move |view| match view.resolve(&path)? {
            Some(node) => view.buckets(&node),
            None => Ok(Vec::new()),
        });
        let buckets = buckets.await?;
        let one = Page {
            limit: 1,
            ..Page::default()
        };
        for of_volume in buckets.chunk_by(|a, b| a.volume == b.volume) {
            if !walk.take_round() {
                break;
            }
            match objects.list_buckets(&of_volume[0].volume, &one).await {
                Err(error) if is_denial(&error) || error.is_not_found() => continue,
                listed => listed?,
            };
            // A link has no content of its own, and the OM has no verdict on a dangling one.
            for bucket in of_volume.iter().filter(|it| it.source_bucket.is_empty()) {
                let tile = match name.volume {
                    "" => &bucket.volume,
                    _ => &bucket.name,
                };
                walk.add_tile(tile, Folder::of_bucket(bucket.clone()));
            }
        }
        return walk.run(call, objects).await;
    }
    let key = directory_prefix(name.key);
    let first = ListRequest {
        prefix: key.clone(),
        delimiter: "/".to_owned(),
        after: String::new(),
        limit: 1,
    };
    objects
        .list_objects(name.volume, name.bucket, &first)
        .await?;
    let top = call.read(move |view| {
        let node = view.resolve(&path)?.unwrap_or(Node::Root);
        view.folder(node, key)
    });
    let top = match top.await? {
        None => return Ok(Sums::default()),
        Some(top) if is_owned(call, &top) => return of_everything(call).await,
        Some(top) => call.read(move |view| view.open(&top, true)).await?,
    };
    walk.sums = Sums {
        usage: top.own,
        tiles: top.files,
        is_partial: !top.is_complete,
    };
    for (name, folder) in top.folders {
        walk.add_tile(&name, folder);
    }
    walk.run(call, objects).await
}

/// The owner of a bucket may list all that lies below a directory that she may list, so her sums need no walk.
fn is_owned(call: &Call, folder: &Folder) -> bool {
    call.visitor.name() == Some(&folder.bucket.owner)
}

#[derive(Default)]
struct Walk {
    sums: Sums,
    /// The tiles of directories, with their sums so far. One without a sum is not shown.
    tiles: Vec<(String, Option<Usage>)>,
    /// The directories about which the OM is still to be asked, each with the index of its tile.
    pending: VecDeque<(usize, Folder)>,
    queued: usize,
    rounds: usize,
}

impl Walk {
    fn take_round(&mut self) -> bool {
        self.rounds += 1;
        self.sums.is_partial |= self.rounds > MAX_ROUNDS;
        self.rounds <= MAX_ROUNDS
    }

    /// The buckets of a volume follow each other, and may share a tile.
    fn add_tile(&mut self, name: &str, folder: Folder) {
        if self.tiles.last().is_none_or(|(last, _)| last != name) {
            self.tiles.push((name.to_owned(), None));
        }
        self.queue(self.tiles.len() - 1, folder);
    }

    fn queue(&mut self, tile: usize, folder: Folder) {
        self.queued += 1;
        match self.queued <= MAX_DIRECTORIES && folder.key.matches('/').count() < MAX_DEPTH {
            true => self.pending.push_back((tile, folder)),
            false => self.sums.is_partial = true,
        }
    }

    fn count(&mut self, tile: usize, usage: Usage) {
        *self.tiles[tile].1.get_or_insert_default() += usage;
        self.sums.usage += usage;
    }

    /// Removes the first pending directory, and as many others as one request can name with it.
    fn next_batch(&mut self) -> Vec<(usize, Folder)> {
        let Some((_, first)) = self.pending.front().cloned() else {
            return Vec::new();
        };
        let is_alike = |it: &Folder| match first.key.is_empty() {
            true => it.key.is_empty() && it.bucket.volume == first.bucket.volume,
            false => !it.key.is_empty() && it.bucket.id() == first.bucket.id(),
        };
        let mut batch = Vec::new();
        for entry in std::mem::take(&mut self.pending) {
            match batch.len() < PAGE && is_alike(&entry.1) {
                true => batch.push(entry),
                false => self.pending.push_back(entry),
            }
        }
        batch
    }

    async fn run(mut self, call: &Call, objects: &Objects) -> Result<Sums> {
        loop {
            let batch = self.next_batch();
            let Some((_, first)) = batch.first().filter(|_| self.take_round()) else {
                break;
            };
            let are_buckets = first.key.is_empty();
            let name = |(_, it): &(usize, Folder)| match are_buckets {
                true => it.bucket.name.clone(),
                false => it.key.clone(),
            };
            let parent = match are_buckets {
                true => format!("/{}", first.bucket.volume),
                false => format!("/{}/{}", first.bucket.volume, first.bucket.name),
            };
            let names = batch.iter().map(name).collect();
            let verdicts = may_list(objects, key_name(&parent), names).await?;
            let mut to_open = Vec::new();
            for ((tile, folder), _) in batch.into_iter().zip(verdicts).filter(|it| it.1) {
                match is_owned(call, &folder) || folder.usage.names == 0 {
                    true => self.count(tile, folder.usage),
                    false => to_open.push((tile, folder)),
                }
            }
            let mut room = MAX_DIRECTORIES.saturating_sub(self.queued);
            let opened = call.read(move |view| {
                let mut opened = Vec::new();
                for (tile, folder) in to_open {
                    let mut content = view.open(&folder, false)?;
                    content.is_complete &= content.folders.len() <= room;
                    content.folders.truncate(room);
                    room -= content.folders.len();
                    content.files = Vec::new();
                    opened.push((tile, content));
                }
                Ok(opened)
            });
            for (tile, content) in opened.await? {
                self.count(tile, content.own);
                self.sums.is_partial |= !content.is_complete;
                for (_, folder) in content.folders {
                    self.queue(tile, folder);
                }
            }
        }
        let shown = self.tiles.into_iter().filter_map(|(name, usage)| {
            Some(Child {
                name,
                is_key: false,
                directory: None,
                usage: usage?,
            })
        });
        self.sums.tiles.extend(shown);
        Ok(self.sums)
    }
}
