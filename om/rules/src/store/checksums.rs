//! The CRC-32C of every table. Replicas that have applied the same commands agree.

use ozone_kv::{EncodeKey, TableSpec};
use ozone_om_schema::PositionKey;
use ozone_raft::TableChecksum;

use crate::error::Result;
use crate::store::View;
use crate::tables;

/// Reads the whole database. Blocks.
pub fn of_tables(view: &View<'_>) -> Result<Vec<TableChecksum>> {
    tables::ALL
        .iter()
        .map(|table| table_checksum(view, *table))
        .collect()
}

fn table_checksum(view: &View<'_>, table: TableSpec) -> Result<TableChecksum> {
    TableChecksum::of(table.name, |add| {
        view.for_each(table, |key, value| {
            // The Raft position also advances without a command, for example after an election.
            if table != tables::TRANSACTION_INFO || key != &*PositionKey.encoded() {
                add(key, value);
            }
        })
    })
}
