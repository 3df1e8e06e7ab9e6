//! The tables of `scm.db`. Names and key formats follow Apache Ozone; [`crate::state::rows`] defines the values.

use ozone_kv::{Db, EncodeKey, KvError, ReadView, TableSpec, WriteTarget, key_after};
use ozone_raft::TableChecksum;
use ozone_security::secret_keys::SecretKey;

use crate::container::Container;
use crate::pipeline::Pipeline;
use crate::state::model::{Change, Model};
use crate::state::rows::{
    CertificateRow, Datanode, DeletedBlocksRow, DeletedBlocksSummary, Row, RowError, SequenceRow,
};

/// Pipeline id (16 bytes) → pipeline.
pub(crate) const PIPELINES: &str = Pipeline::TABLE;
/// Container id (8 bytes, big endian) → container.
pub(crate) const CONTAINERS: &str = Container::TABLE;
/// Datanode id (16 bytes) → datanode.
pub(crate) const DATANODES: &str = Datanode::TABLE;
/// Transaction id (8 bytes, big endian) → blocks to be deleted in one container.
pub(crate) const DELETED_BLOCKS: &str = DeletedBlocksRow::TABLE;
/// Counter name → last allocated value.
pub(crate) const SEQUENCE_ID: &str = SequenceRow::TABLE;
/// Serial number (big endian) → certificate of a node other than an SCM.
pub(crate) const VALID_CERTS: &str = CertificateRow::TABLE;
/// Serial number (big endian) → certificate of an SCM.
pub(crate) const VALID_SCM_CERTS: &str = "validSCMCerts";
/// Service name → its persistent state.
pub(crate) const STATEFUL_SERVICE_CONFIG: &str = DeletedBlocksSummary::TABLE;
/// Key id (16 bytes) → signing key.
pub(crate) const SECRET_KEYS: &str = SecretKey::TABLE;
/// Name → one-off value.
pub(crate) const META: &str = "meta";
/// `#TRANSACTIONINFO` → the last applied Raft position.
pub(crate) const TRANSACTION_INFO: &str = "scmTransactionInfos";

/// Key of the position in [`TRANSACTION_INFO`].
pub(crate) const POSITION_KEY: &[u8] = b"#TRANSACTIONINFO";
/// Key of the OM's position in [`STATEFUL_SERVICE_CONFIG`].
const OM_WITNESS_KEY: &[u8] = b"OmWitness";
/// Key of the deletion queue's totals in [`STATEFUL_SERVICE_CONFIG`].
const DELETED_SUMMARY_KEY: &[u8] = b"DeletedBlocksSummary";
/// Key of the join tokens in [`STATEFUL_SERVICE_CONFIG`].
const JOIN_TOKENS_KEY: &[u8] = b"JoinTokens";
/// Key of the data keys in [`STATEFUL_SERVICE_CONFIG`].
const DATA_KEYS_KEY: &[u8] = b"DataKeys";
/// Key of the revocations and roots in [`STATEFUL_SERVICE_CONFIG`].
const TRUST_KEY: &[u8] = b"Trust";
/// Key of the epoch in [`STATEFUL_SERVICE_CONFIG`].
const EPOCH_KEY: &[u8] = b"Epoch";
/// Key of the suspension of deletion in [`STATEFUL_SERVICE_CONFIG`].
const SUSPENSION_KEY: &[u8] = b"DeletionSuspension";
/// Key of the decisions on safe mode in [`STATEFUL_SERVICE_CONFIG`].
const SAFE_MODE_KEY: &[u8] = b"SafeMode";
/// Key of the replication manager's and the balancer's state in [`STATEFUL_SERVICE_CONFIG`].
const SERVICES_KEY: &[u8] = b"Services";
/// Key of the cluster's settings in [`STATEFUL_SERVICE_CONFIG`].
const SETTINGS_KEY: &[u8] = b"Settings";

pub const ALL: &[TableSpec] = &[
    TableSpec::lookup(PIPELINES),
    TableSpec::lookup(CONTAINERS),
    TableSpec::lookup(DATANODES),
    TableSpec::queue(DELETED_BLOCKS),
    TableSpec::lookup(SEQUENCE_ID),
    TableSpec::lookup(VALID_CERTS),
    TableSpec::lookup(VALID_SCM_CERTS),
    TableSpec::lookup(STATEFUL_SERVICE_CONFIG),
    TableSpec::lookup(SECRET_KEYS),
    TableSpec::lookup(META),
    TableSpec::lookup(TRANSACTION_INFO),
];

/// Number of rows per scan when the model is loaded.
const PAGE_SIZE: usize = 4096;

/// A table could not be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TableError {
    /// The database failed.
    #[error(transparent)]
    Kv(#[from] KvError),
    /// A row is invalid.
    #[error(transparent)]
    Row(#[from] RowError),
}

/// Writes a change to its table.
pub(crate) fn write(target: &mut impl WriteTarget, change: &Change) {
    match change {
        Change::Pipeline(row) => target.put(PIPELINES, row.id.encode(), row.encode_row()),
        Change::PipelineRemoved(id) => target.delete(PIPELINES, id.encode()),
        Change::Container(row) => target.put(CONTAINERS, row.id.encode(), row.encode_row()),
        Change::ContainerRemoved(id) => target.delete(CONTAINERS, id.encode()),
        Change::Datanode(row) => target.put(DATANODES, row.id.encode(), row.encode_row()),
        Change::Sequence(name, row) => target.put(SEQUENCE_ID, name.encode(), row.encode_row()),
        Change::OmWitness(row) => target.put(
            STATEFUL_SERVICE_CONFIG,
            OM_WITNESS_KEY.to_vec(),
            row.encode_row(),
        ),
        Change::SigningKey(row) => target.put(SECRET_KEYS, row.id.encode(), row.encode_row()),
        Change::SigningKeyRemoved(id) => target.delete(SECRET_KEYS, id.encode()),
        Change::DeletedBlocks(id, row) => {
            target.put(DELETED_BLOCKS, id.encode(), row.encode_row());
        }
        Change::DeletedBlocksRemoved(id) => target.delete(DELETED_BLOCKS, id.encode()),
        Change::DeletedBlocksSummary(row) => {
            let key = DELETED_SUMMARY_KEY.to_vec();
            target.put(STATEFUL_SERVICE_CONFIG, key, row.encode_row());
        }
        Change::JoinTokens(row) => {
            let key = JOIN_TOKENS_KEY.to_vec();
            target.put(STATEFUL_SERVICE_CONFIG, key, row.encode_row());
        }
        Change::DataKeys(row) => {
            let key = DATA_KEYS_KEY.to_vec();
            target.put(STATEFUL_SERVICE_CONFIG, key, row.encode_row());
        }
        Change::Epoch(row) => target.put(
            STATEFUL_SERVICE_CONFIG,
            EPOCH_KEY.to_vec(),
            row.encode_row(),
        ),
        Change::Suspension(row) => target.put(
            STATEFUL_SERVICE_CONFIG,
            SUSPENSION_KEY.to_vec(),
            row.encode_row(),
        ),
        Change::SafeMode(row) => {
            target.put(
                STATEFUL_SERVICE_CONFIG,
                SAFE_MODE_KEY.to_vec(),
                row.encode_row(),
            );
        }
        Change::Services(row) => {
            target.put(
                STATEFUL_SERVICE_CONFIG,
                SERVICES_KEY.to_vec(),
                row.encode_row(),
            );
        }
        Change::Settings(row) => target.put(
            STATEFUL_SERVICE_CONFIG,
            SETTINGS_KEY.to_vec(),
            row.encode_row(),
        ),
        Change::Trust(row) => target.put(
            STATEFUL_SERVICE_CONFIG,
            TRUST_KEY.to_vec(),
            row.encode_row(),
        ),
        Change::CertificateRemoved(serial) => {
            target.delete(VALID_CERTS, serial.to_be_bytes().to_vec());
            target.delete(VALID_SCM_CERTS, serial.to_be_bytes().to_vec());
        }
        Change::Certificate { serial, row, scm } => {
            let table = if *scm { VALID_SCM_CERTS } else { VALID_CERTS };
            target.put(table, serial.clone(), row.encode_row());
        }
    }
}

/// Builds the model from the tables.
pub(crate) fn load(db: &Db) -> Result<Model, TableError> {
    let mut model = Model::default();
    let row = |_: &[u8], value: &[u8]| Row::decode_row(value).map(Change::Datanode);
    load_table(db, DATANODES, &mut model, row)?;
    let row = |_: &[u8], value: &[u8]| Row::decode_row(value).map(Change::Pipeline);
    load_table(db, PIPELINES, &mut model, row)?;
    let row = |_: &[u8], value: &[u8]| Row::decode_row(value).map(Change::Container);
    load_table(db, CONTAINERS, &mut model, row)?;
    let row = |_: &[u8], value: &[u8]| Row::decode_row(value).map(Change::SigningKey);
    load_table(db, SECRET_KEYS, &mut model, row)?;
    let row = |key: &[u8], value: &[u8]| {
        let name = String::from_utf8_lossy(key).into_owned();
        Ok(Change::Sequence(name, Row::decode_row(value)?))
    };
    load_table(db, SEQUENCE_ID, &mut model, row)?;
    if let Some(value) = db.get(STATEFUL_SERVICE_CONFIG, OM_WITNESS_KEY)? {
        model.apply(&Change::OmWitness(Row::decode_row(&value)?));
    }
    if let Some(value) = db.get(STATEFUL_SERVICE_CONFIG, DELETED_SUMMARY_KEY)? {
        model.apply(&Change::DeletedBlocksSummary(Row::decode_row(&value)?));
    }
    if let Some(value) = db.get(STATEFUL_SERVICE_CONFIG, JOIN_TOKENS_KEY)? {
        model.apply(&Change::JoinTokens(Row::decode_row(&value)?));
    }
    if let Some(value) = db.get(STATEFUL_SERVICE_CONFIG, DATA_KEYS_KEY)? {
        model.apply(&Change::DataKeys(Row::decode_row(&value)?));
    }
    if let Some(value) = db.get(STATEFUL_SERVICE_CONFIG, TRUST_KEY)? {
        model.apply(&Change::Trust(Row::decode_row(&value)?));
    }
    if let Some(value) = db.get(STATEFUL_SERVICE_CONFIG, EPOCH_KEY)? {
        model.apply(&Change::Epoch(Row::decode_row(&value)?));
    }
    if let Some(value) = db.get(STATEFUL_SERVICE_CONFIG, SUSPENSION_KEY)? {
        model.apply(&Change::Suspension(Row::decode_row(&value)?));
    }
    if let Some(value) = db.get(STATEFUL_SERVICE_CONFIG, SAFE_MODE_KEY)? {
        model.apply(&Change::SafeMode(Row::decode_row(&value)?));
    }
    if let Some(value) = db.get(STATEFUL_SERVICE_CONFIG, SERVICES_KEY)? {
        model.apply(&Change::Services(Row::decode_row(&value)?));
    }
    if let Some(value) = db.get(STATEFUL_SERVICE_CONFIG, SETTINGS_KEY)? {
        model.apply(&Change::Settings(Row::decode_row(&value)?));
    }
    Ok(model)
}

/// Returns the checksum of each table, without the Raft position. Calls `pinned` once later writes cannot affect it.
pub(crate) fn checksums(
    db: &Db,
    pinned: &mut dyn FnMut(),
) -> Result<Vec<TableChecksum>, TableError> {
    let snapshot = db.snapshot();
    pinned();
    let checksum = |table: &TableSpec| {
        TableChecksum::of(table.name, |add| Ok(snapshot.for_each(table.name, add)?))
    };
    let replicated = ALL.iter().filter(|table| table.name != TRANSACTION_INFO);
    replicated.map(checksum).collect()
}

/// Returns all stored certificates.
pub(crate) fn certificates(db: &Db) -> Result<Vec<CertificateRow>, TableError> {
    let (snapshot, mut rows) = (db.snapshot(), Vec::new());
    for table in [VALID_CERTS, VALID_SCM_CERTS] {
        snapshot.for_each(table, &mut |_: &[u8], value: &[u8]| {
            rows.push(CertificateRow::decode_row(value))
        })?;
    }
    Ok(rows.into_iter().collect::<Result<_, _>>()?)
}

/// Returns a pending deletion transaction.
pub(crate) fn transaction(
    view: &impl ReadView,
    id: u64,
) -> Result<Option<DeletedBlocksRow>, TableError> {
    let found = view.get(DELETED_BLOCKS, &id.encode())?;
    Ok(found.map(|value| Row::decode_row(&value)).transpose()?)
}

/// Returns up to `limit` deletion transactions with ids above `after`, in order.
pub(crate) fn transactions(
    view: &impl ReadView,
    after: u64,
    limit: usize,
) -> Result<Vec<(u64, DeletedBlocksRow)>, TableError> {
    let from = after.saturating_add(1).encode();
    let rows = view.scan(DELETED_BLOCKS, b"", &from, limit)?;
    let decode = |(key, value): (Vec<u8>, Vec<u8>)| {
        let id = key.as_slice().try_into().map(u64::from_be_bytes);
        let id = id.map_err(|_| RowError::Field {
            table: DELETED_BLOCKS,
            field: "key",
        })?;
        Ok((id, Row::decode_row(&value)?))
    };
    rows.into_iter().map(decode).collect()
}

/// Loads all rows of a table into the model.
fn load_table(
    view: &impl ReadView,
    table: &'static str,
    model: &mut Model,
    change: impl Fn(&[u8], &[u8]) -> Result<Change, RowError>,
) -> Result<(), TableError> {
    let mut from = Vec::new();
    loop {
        let rows = view.scan(table, b"", &from, PAGE_SIZE)?;
        for (key, value) in &rows {
            model.apply(&change(key, value)?);
        }
        match rows.last() {
            Some((key, _)) if rows.len() == PAGE_SIZE => from = key_after(key),
            _ => return Ok(()),
        }
    }
}
