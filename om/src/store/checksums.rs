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

#[cfg(test)]
mod tests {
    use ozone_proto::om::om_request::Body;
    use ozone_proto::om::{OmRequest, SetS3SecretRequest};
    use ozone_raft::{ApplyBatch, Command, StateMachine};
    use prost::Message;

    use super::*;
    use crate::request::state_machine::OmState;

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
    fn replica(log: &[Command], batch_size: usize) -> Vec<TableChecksum> {
        let dir = tempfile::tempdir().unwrap();
        let state = OmState::open(dir.path(), 1).unwrap();
        for batch in log.chunks(batch_size) {
            apply(&state, batch, &batch_size.to_be_bytes());
        }
        of_tables(&state.store().unwrap().view()).unwrap()
    }

    #[test]
    fn replicas_agree_regardless_of_batching_and_raft_position() {
        let log = [set_secret(1, "secret-a"), set_secret(2, "secret-b")];
        let first = replica(&log, 1);
        assert_eq!(first, replica(&log, 2));
    }

    #[test]
    fn a_different_value_changes_only_its_table() {
        let [a, b] = ["secret-a", "secret-b"].map(|secret| replica(&[set_secret(1, secret)], 1));
        let changed = a.iter().filter(|table| !b.contains(table));
        let changed: Vec<_> = changed.map(|table| (&*table.name, table.rows)).collect();
        assert_eq!(changed, [(tables::S3_SECRET.0, 1)]);
    }

    #[test]
    fn a_command_of_a_newer_layout_stops_the_replica() {
        let dir = tempfile::tempdir().unwrap();
        let layout_version = Some(crate::store::storage_dirs::LAYOUT_VERSION + 1);
        let context = ozone_proto::om::LeaderContext {
            layout_version,
            ..Default::default()
        };
        let request = OmRequest {
            leader_context: Some(context),
            ..Default::default()
        };
        let commands = &[Command {
            index: 1,
            term: 1,
            data: request.encode_to_vec().into(),
        }];
        let stopped = OmState::open(dir.path(), 1).unwrap().apply(ApplyBatch {
            commands,
            position: b"1",
        });
        assert!(
            stopped
                .unwrap_err()
                .to_string()
                .contains("start a newer release")
        );
    }

    #[test]
    fn later_commands_do_not_affect_a_scan() {
        let dir = tempfile::tempdir().unwrap();
        let state = OmState::open(dir.path(), 1).unwrap();
        let store = state.store().unwrap();
        let view = store.view();
        let before = of_tables(&view).unwrap();
        apply(&state, &[set_secret(1, "secret-a")], b"1");
        assert_eq!(of_tables(&view).unwrap(), before);
    }
}
