//! Data that is durable on the datanodes, but that no file refers to yet. An upload may keep it so for hours.
//!
//! Example: a client uploads an object, and block B goes to datanodes 1, 2 and 3. All three are replaced, and SCM
//! copies B to 4, 5 and 6. The client's check of B fails at the old addresses, so it asks the OM for new ones.
//! If an operator has abandoned B instead, the upload must fail before it replaces an intact object.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use ozone_blockio::{BlockRange, BlockReader, LocatedBlock, join};
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{BlockSource, Extent};
use tokio::time::Instant;

use super::probe::{CONCURRENCY, CONFIRM_AFTER};
use super::{FileWriter, Retries};
use crate::{ClientError, Result};

/// Fails if a block of `extents`, which flushes of `writer` have returned, was lost since. Reads the last byte of each
/// block, and of a striped one a byte from each data unit, because one unit can outlive its stripe.
pub(crate) async fn confirm(writer: &mut FileWriter, extents: &[Extent]) -> Result<()> {
    if writer.allocator().confirmed.lock().elapsed() < CONFIRM_AFTER {
        return Ok(());
    }
    let mut probes = Vec::new();
    for last in last_bytes(extents) {
        probes.push(last);
        if let Some(scheme) = location(writer, &last)?.scheme() {
            let cells = (0..last.offset.min(scheme.stripe_bytes())).step_by(scheme.cell() as usize);
            probes.extend(cells.map(|offset| BlockSource { offset, ..last }));
        }
    }
    let reads = Vec::from_iter(probes.iter().map(|probe| read(writer, *probe, 1)));
    let reads = stream::iter(reads).buffer_unordered(CONCURRENCY);
    let mut retries = Retries::new(writer.allocator().env.config.data_deadline);
    if retries
        .attempt(reads.try_collect::<Vec<_>>())
        .await
        .is_err()
    {
        for probe in probes {
            read_relocated(writer, probe, 1, &mut retries).await?;
        }
    }
    *writer.allocator().confirmed.lock() = Instant::now();
    Ok(())
}

/// Repeats a failed read. Only a location from after the failure can prove a loss.
async fn read_relocated(
    writer: &mut FileWriter,
    block: BlockSource,
    length: u64,
    retries: &mut Retries,
) -> Result<Bytes> {
    loop {
        let outcome = match relocate(writer, &block).await {
            Ok(()) => retries.attempt(read(writer, block, length)).await,
            Err(error) => Err(error),
        };
        match outcome {
            Ok(data) => return Ok(data),
            Err(error) => retries.pause(error).await?,
        }
    }
}

/// Returns the address of the last stored byte that the extents have in each block.
fn last_bytes(extents: &[Extent]) -> Vec<BlockSource> {
    let mut found = BTreeMap::new();
    for extent in extents.iter().filter(|it| it.length > 0) {
        if let Some(Source::Block(block)) = extent.source {
            let offset = block.stored(extent.length).end - 1;
            let last = found.entry((block.container, block.local)).or_insert(block);
            if offset >= last.offset {
                *last = BlockSource {
                    offset,
                    secret: None,
                    ..block
                };
            }
        }
    }
    found.into_values().collect()
}

fn location<'w>(
    writer: &'w mut FileWriter,
    block: &BlockSource,
) -> Result<&'w mut Arc<LocatedBlock>> {
    let foreign = || ClientError::protocol("the client", "an extent belongs to another writer");
    writer.location(block).ok_or_else(foreign)
}

fn read(
    writer: &mut FileWriter,
    block: BlockSource,
    length: u64,
) -> BoxFuture<'static, Result<Bytes>> {
    let reader = BlockReader::new(writer.allocator().env.datanodes.clone());
    let location = location(writer, &block).cloned();
    Box::pin(async move {
        let range = BlockRange {
            location: location?,
            offset: block.offset,
            length,
            bcsid: block.bcsid,
            secret: block.secret,
        };
        Ok(join(reader.read(&range).await?, length as usize))
    })
}

async fn relocate(writer: &mut FileWriter, block: &BlockSource) -> Result<()> {
    let session = writer.allocator().session.clone();
    let found = session.locate_block(block).await?;
    *location(writer, block)? = Arc::new(LocatedBlock::new(&found)?);
    Ok(())
}
