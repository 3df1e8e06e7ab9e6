//! The output of `ozone admin om checksum` and `ozone admin scm checksum`.

use std::collections::BTreeSet;

use ozone_common::checksum::RunningCrc;
use serde_json::{Value, json};

/// The summary of one table of a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TableSummary {
    pub(crate) name: String,
    pub(crate) rows: u64,
    pub(crate) crc32c: u32,
}

/// The state of one member at the compared index.
#[derive(Debug, Clone)]
pub(crate) struct ReplicaSummary {
    pub(crate) node_id: String,
    pub(crate) is_leader: bool,
    /// Empty if the member is down, lags or is corrupt.
    pub(crate) tables: Vec<TableSummary>,
    /// Why its database is corrupt.
    pub(crate) corruption: Option<String>,
}

/// The states of all members of a service at one log index.
#[derive(Debug, Clone)]
pub(crate) struct ReplicaReport {
    pub(crate) applied_index: u64,
    pub(crate) replicas: Vec<ReplicaSummary>,
}

fn hex(crc: u32) -> String {
    format!("{crc:08x}")
}

impl ReplicaSummary {
    /// Returns the checksum of the table names and their checksums.
    fn total(&self) -> Option<String> {
        let mut total = RunningCrc::default();
        for table in &self.tables {
            total.update(table.name.as_bytes());
            total.update(&table.crc32c.to_be_bytes());
        }
        (!self.tables.is_empty()).then(|| hex(total.value()))
    }
}

impl ReplicaReport {
    /// Returns the leader's tables, and one checksum for each member: `null` if it is down, lags or is corrupt.
    pub(crate) fn to_json(&self) -> Value {
        let leader = self.replicas.iter().find(|replica| replica.is_leader);
        let table = |table: &TableSummary| {
            let summary = json!({ "rows": table.rows, "checksum": hex(table.crc32c) });
            (table.name.clone(), summary)
        };
        let member = |replica: &ReplicaSummary| (replica.node_id.clone(), json!(replica.total()));
        let tables = leader.iter().flat_map(|leader| &leader.tables);
        json!({
            "appliedIndex": self.applied_index,
            "checksum": leader.and_then(ReplicaSummary::total),
            "tables": Value::Object(tables.map(table).collect()),
            "members": Value::Object(self.replicas.iter().map(member).collect()),
        })
    }

    /// Succeeds if all members have replied, and are equal.
    pub(crate) fn check(&self) -> Result<(), ComparisonError> {
        for replica in &self.replicas {
            if let Some(cause) = replica.corruption.clone() {
                return Err(ComparisonError::Corrupt {
                    node_id: replica.node_id.clone(),
                    cause,
                });
            }
        }
        let (silent, known): (Vec<_>, Vec<_>) = self
            .replicas
            .iter()
            .partition(|replica| replica.tables.is_empty());
        let tables = known.iter().flat_map(|replica| &replica.tables);
        let differing: BTreeSet<_> = tables
            .filter(|table| known.iter().any(|other| !other.tables.contains(table)))
            .map(|table| table.name.clone())
            .collect();
        if !differing.is_empty() {
            return Err(ComparisonError::Differ(differing.into_iter().collect()));
        }
        match silent.is_empty() {
            true => Ok(()),
            false => Err(ComparisonError::Incomplete(
                silent.iter().map(|it| it.node_id.clone()).collect(),
            )),
        }
    }
}

/// Why a comparison has not shown that all replicas are equal.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ComparisonError {
    #[error(
        "the database of {node_id} is corrupt ({cause}). It takes a new copy if a healthy member leads: check its disk, and run `ozone doctor`"
    )]
    Corrupt { node_id: String, cause: String },
    #[error(
        "the replicas differ in {}. One that differs from a majority takes a new copy now: see the leader's log, and compare again",
        .0.join(", ")
    )]
    Differ(Vec<String>),
    #[error(
        "no checksum from {}, which is down or lags: start it, and compare again",
        .0.join(" and ")
    )]
    Incomplete(Vec<String>),
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each member has the tables `a` and `b`, with these checksums.
    fn check(members: [&[u32]; 3]) -> Result<(), ComparisonError> {
        let replica = |(n, crcs): (usize, &[u32])| ReplicaSummary {
            node_id: format!("om{n}"),
            is_leader: n == 1,
            corruption: None,
            tables: std::iter::zip(["a", "b"], crcs)
                .map(|(name, crc32c)| TableSummary {
                    name: name.to_owned(),
                    rows: 1,
                    crc32c: *crc32c,
                })
                .collect(),
        };
        let report = ReplicaReport {
            applied_index: 1,
            replicas: (1..).zip(members).map(replica).collect(),
        };
        report.check()
    }

    #[test]
    fn only_equal_replies_of_all_members_pass() {
        assert_eq!(check([&[1, 2], &[1, 2], &[1, 2]]), Ok(()));
        assert_eq!(
            check([&[1, 2], &[], &[1, 2]]),
            Err(ComparisonError::Incomplete(vec!["om2".to_owned()]))
        );
        assert_eq!(
            check([&[1, 2], &[], &[1, 3]]),
            Err(ComparisonError::Differ(vec!["b".to_owned()]))
        );
    }
}
