//! Checksum: the CRC-32C of every table at one applied index. Replicas that have applied the same commands agree.
//!
//! The scan reads a RocksDB snapshot, so it does not block applies.

use std::time::Duration;

use ozone_common::checksum::RunningCrc;
use ozone_proto::om::{ChecksumRequest, ChecksumResponse, TableChecksum};

use crate::error::{OmError, Result};
use crate::operation::{Access, LeaderOperation, Operation, RowBound, Visitor};
use crate::rows::Rows;
use crate::runner::Runner;
use crate::store::View;
use crate::tables::{self, Table};

/// Longest wait of one request for the scan. Well below the client's timeout for one attempt.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);

impl Operation for ChecksumRequest {
    type Reply = ChecksumResponse;

    fn access(&self) -> Access<'_> {
        Access::Admin
    }

    fn targets(&self, _visit: Visitor<'_>) {}

    fn row_bound(&self) -> RowBound {
        RowBound::Background
    }
}

impl LeaderOperation for ChecksumRequest {
    async fn serve(&self, runner: &Runner) -> Result<Self::Reply> {
        let leader = &runner.leader;
        let store = leader.state.store()?;
        let scan = move || checksum(&store.view());
        tokio::select! {
            reply = leader.full_scans.run(self.scan_id, scan) => reply,
            () = leader.clock.sleep(POLL_TIMEOUT) => Ok(ChecksumResponse::default()),
        }
    }
}

fn checksum(view: &View<'_>) -> Result<ChecksumResponse> {
    let tables = tables::ALL.iter().map(|table| table_checksum(view, *table));
    let tables = tables.collect::<Result<Vec<_>>>()?;
    let mut total = RunningCrc::default();
    for table in &tables {
        total.update(table.name.as_bytes());
        total.update(&table.crc32c.to_be_bytes());
    }
    Ok(ChecksumResponse {
        done: true,
        applied_index: applied_index(view)?,
        crc32c: total.value(),
        tables,
    })
}

fn table_checksum(view: &View<'_>, table: Table) -> Result<TableChecksum> {
    let (mut rows, mut crc) = (0, RunningCrc::default());
    view.for_each(table, |key, value| {
        // The Raft position also advances without a command, for example after an election.
        if table == tables::TRANSACTION_INFO && key == tables::POSITION_KEY {
            return;
        }
        rows += 1;
        for field in [key, value] {
            crc.update(&(field.len() as u64).to_be_bytes());
            crc.update(field);
        }
    })?;
    Ok(TableChecksum {
        name: table.0.to_owned(),
        rows,
        crc32c: crc.value(),
    })
}

fn applied_index(view: &View<'_>) -> Result<u64> {
    let Some(bytes) = view.get_raw(tables::TRANSACTION_INFO, tables::LAST_COMMAND_KEY)? else {
        return Ok(0);
    };
    let index = bytes.try_into().map(u64::from_be_bytes);
    index.map_err(|_| OmError::Storage("transactionInfoTable: malformed command index".into()))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use ozone_proto::om::om_request::Body;
    use ozone_proto::om::{OmRequest, SetS3SecretRequest};
    use ozone_raft::{ApplyBatch, Command, StateMachine};
    use prost::Message;

    use super::*;
    use crate::state_machine::OmState;

    fn set_secret(index: u64, secret: &str) -> Command {
        let request = OmRequest {
            body: Some(Body::SetS3SecretRequest(SetS3SecretRequest {
                access_id: format!("user{index}"),
                secret_key: secret.to_owned(),
            })),
            ..Default::default()
        };
        Command {
            index,
            term: 1,
            data: request.encode_to_vec().into(),
        }
    }

    fn apply(state: &OmState, commands: &[Command], position: &[u8]) {
        state.apply(ApplyBatch { commands, position }).unwrap();
    }

    /// Returns the checksum of a new replica that has applied `log` in batches of `batch_size`.
    fn replica(log: &[Command], batch_size: usize) -> ChecksumResponse {
        let dir = tempfile::tempdir().unwrap();
        let state = OmState::open(dir.path(), 1).unwrap();
        for batch in log.chunks(batch_size) {
            apply(&state, batch, &batch_size.to_be_bytes());
        }
        checksum(&state.store().unwrap().view()).unwrap()
    }

    #[test]
    fn replicas_agree_regardless_of_batching_and_raft_position() {
        let log = [set_secret(1, "secret-a"), set_secret(2, "secret-b")];
        let first = replica(&log, 1);
        assert_eq!(first.applied_index, 2);
        assert_eq!(first, replica(&log, 2));
    }

    #[test]
    fn a_different_value_changes_its_table_and_the_total() {
        let [a, b] = ["secret-a", "secret-b"].map(|secret| replica(&[set_secret(1, secret)], 1));
        assert_ne!(a.crc32c, b.crc32c);
        let changed = a.tables.iter().filter(|table| !b.tables.contains(table));
        let changed: Vec<_> = changed.map(|table| (&*table.name, table.rows)).collect();
        assert_eq!(changed, [(tables::S3_SECRET.0, 1)]);
    }

    #[test]
    fn later_commands_do_not_affect_a_scan() {
        let dir = tempfile::tempdir().unwrap();
        let state = OmState::open(dir.path(), 1).unwrap();
        let store = state.store().unwrap();
        let view = store.view();
        let before = checksum(&view).unwrap();
        apply(&state, &[set_secret(1, "secret-a")], b"1");
        assert_eq!(checksum(&view).unwrap(), before);
    }
}
