//! Reads many small files with few requests (docs/design/data-path.md).

use std::collections::HashMap;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, ready, try_join_all};
use ozone_blockio::{BlockReader, join};
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{
    BlockLocation, FileMap, GetExtentsRequest, GetExtentsResponse, Inode,
};

use super::cache::{self, Pages};
use super::extent_map::Piece;
use super::reader::zeros;
use super::{Data, FileReader};
use crate::Result;
use crate::timesheet::Waiting;

/// The first file gets no reader if it has more extents. The OM limits those of the others.
const MAX_EXTENTS: u32 = 16;

impl Data {
    /// Fetches the extent maps of up to 128 small files of one bucket with one request. Returns a reader for each, or
    /// `None` if the file has changed or the OM has omitted its map.
    pub async fn readers(&self, files: Vec<Inode>) -> Result<Vec<Option<FileReader>>> {
        let Some((first, others)) = files.split_first() else {
            return Ok(Vec::new());
        };
        let request = GetExtentsRequest {
            r#ref: first.r#ref.clone(),
            limit: MAX_EXTENTS,
            neighbours: others
                .iter()
                .filter_map(|file| file.r#ref.clone())
                .collect(),
            ..Default::default()
        };
        let GetExtentsResponse {
            inode,
            extents,
            more,
            locations,
            neighbours,
        } = self.namespace.extents(request).await?;
        let row = inode.and_then(|inode| inode.row).filter(|_| !more);
        let first = row.map(|row| FileMap {
            object_id: row.object_id,
            data_version: row.data_version,
            size: row.size,
            extents,
        });
        let maps = neighbours.into_iter().chain(first);
        let mut maps: HashMap<_, _> = maps.map(|map| (map.object_id, map)).collect();
        let reader = |file: Inode| {
            let row = file.row.as_ref()?;
            let map = maps.remove(&row.object_id)?;
            if (map.data_version, map.size) != (row.data_version, row.size) {
                return None;
            }
            let reader = self.reader(file);
            reader.add_page(page_of(map, &locations)).ok()?;
            Some(reader)
        };
        Ok(files.into_iter().map(reader).collect())
    }

    /// Returns a read of the whole content for each of the [`readers`](Self::readers). Files that are adjacent in a
    /// block share a request. A failed read gives `None`, and the file's reader can repeat it.
    pub fn read_files(&self, files: &[FileReader]) -> Vec<BoxFuture<'static, Option<Bytes>>> {
        let maps: Vec<_> = files.iter().map(FileReader::cached_pieces).collect();
        let mut extents = Vec::new();
        for (file, pieces) in files.iter().zip(&maps) {
            for (place, piece) in cache::place(0, pieces.clone().unwrap_or_default()) {
                if let Piece::Block(range) = piece {
                    extents.push((range, place.start, file));
                }
            }
        }
        let dir = files.first().and_then(|it| it.location().ok()?.dir);
        let (extents, datanodes) = (extents.into_iter(), &self.datanodes(dir));
        let store = self.env.pages.as_ref().filter(|store| store.is_open());
        let is_direct = store.is_none();
        let reads = match store {
            Some(store) => {
                let pages = extents.map(|(range, at, file)| Pages::new(range, at, file.birth_ns()));
                cache::read_many(store, datanodes, pages.collect())
            }
            None => BlockReader::new(datanodes.clone())
                .read_many(extents.map(|(range, ..)| range).collect()),
        };
        let mut reads = reads.into_iter();
        let mut read_piece = |piece: Piece| match piece {
            Piece::Block(_) => reads.next(),
            Piece::Hole(length) => Some(ready(Ok(zeros(length))).boxed()),
            Piece::Inline(data) => Some(ready(Ok(vec![data])).boxed()),
        };
        let read_file = |pieces: Option<Vec<Piece>>| {
            let parts: Option<Vec<_>> =
                pieces.and_then(|pieces| pieces.into_iter().map(&mut read_piece).collect());
            match parts {
                Some(parts) => async move {
                    let _waiting = is_direct.then(Waiting::for_datanodes);
                    try_join_all(parts).await.ok().map(concatenate)
                }
                .boxed(),
                None => ready(None).boxed(),
            }
        };
        maps.into_iter().map(read_file).collect()
    }
}

fn concatenate(parts: Vec<Vec<Bytes>>) -> Bytes {
    let length = parts.iter().flatten().map(Bytes::len).sum();
    join(parts.into_iter().flatten(), length)
}

/// Returns one file's share of a reply. Inline data is copied, so that it does not keep the whole reply in memory.
fn page_of(mut map: FileMap, locations: &[BlockLocation]) -> GetExtentsResponse {
    let mut blocks = Vec::new();
    for extent in &mut map.extents {
        match &mut extent.source {
            Some(Source::Inline(inline)) => inline.data = Bytes::copy_from_slice(&inline.data),
            Some(Source::Block(block)) => blocks.push((block.container, block.local)),
            None => {}
        }
    }
    let own = locations
        .iter()
        .filter(|it| blocks.contains(&(it.container, it.local)));
    GetExtentsResponse {
        locations: own.cloned().collect(),
        extents: map.extents,
        ..Default::default()
    }
}
