//! The CRC-32C of every table. Replicas that have applied the same commands agree.

use ozone_raft::TableChecksum;

use crate::error::Result;
use crate::store::View;
use crate::tables::{self, Table};

/// Reads the whole database. Blocks.
pub(crate) fn of_tables(view: &View<'_>) -> Result<Vec<TableChecksum>> {
    tables::ALL
        .iter()
        .map(|table| table_checksum(view, *table))
        .collect()
}

fn table_checksum(view: &View<'_>, table: Table) -> Result<TableChecksum> {
    TableChecksum::of(table.0, |add| {
        view.for_each(table, |key, value| {
            // The Raft position also advances without a command, for example after an election.
            if table != tables::TRANSACTION_INFO || key != tables::POSITION_KEY {
                add(key, value);
            }
        })
    })
}
