//! The cost of versioning and of encryption. A bucket with the setting alternates with a plain one of the same cluster.

use std::path::Path;

use super::table::Table;
use super::{Amounts, CONCURRENT_CLIENTS, PART_SIZE, Store, Target};
use crate::error::Result;
use crate::measure::timed;
use crate::targets::sync_disk;

const VERSIONING: &str =
    "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
const ENCRYPTION: &str = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>\
    <SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";

pub(super) fn compare(
    plain: &Store,
    amounts: &Amounts,
    rounds: usize,
    dir: &Path,
) -> Result<Table> {
    let versioned = plain.with_setting("/versioned", "versioning", VERSIONING)?;
    let encrypted = plain.with_setting("/encrypted", "encryption", ENCRYPTION)?;
    let mut table = Table::new(vec!["plain", plain.name()]);
    let (count, mib) = (amounts.objects, amounts.parts() * (PART_SIZE >> 20));
    for round in 0..rounds {
        let mut measure = |row,
                           other: &Store,
                           amount: usize,
                           work: &dyn Fn(&Store) -> Result<()>|
         -> Result<()> {
            for at in [round % 2, 1 - round % 2] {
                sync_disk(dir)?;
                let ((), time) = timed(|| work([plain, other][at]))?;
                table.record(row, at, amount as f64 / time.as_secs_f64());
            }
            Ok(())
        };
        let put =
            |store: &Store| store.put(&format!("settings-{round}"), count, CONCURRENT_CLIENTS);
        measure("versioned PUT, new keys  /s", &versioned, count, &put)?;
        measure("versioned PUT, same keys /s", &versioned, count, &put)?;
        measure("encrypted large PUT   MiB/s", &encrypted, mib, &|store| {
            store.put_large(amounts)
        })?;
        measure("encrypted large GET   MiB/s", &encrypted, mib, &|store| {
            store.get_large(amounts)
        })?;
    }
    Ok(table)
}
