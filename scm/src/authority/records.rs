//! The certificates on record: their list, and the bound on their number.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use ozone_common::clock::{Clock, JumpDetector, PLAUSIBLE_GAP};
use ozone_proto::scm::{CertificateInfo, CertificateList};
use ozone_security::credentials::from_pem;
use ozone_security::digest;
use ozone_security::hosts::certified_hosts;
use ozone_security::summary::Summary;
use ozone_security::trust::covers;

use super::Authorities;
use crate::error::ScmError;
use crate::log::Log;
use crate::state::machine::Store;
use crate::state::ops::change_trust::MAX_REVOCATIONS;
use crate::state::ops::{ChangeTrust, Command};
use crate::state::rows::{CertificateRow, Origin, TrustRow};

/// How long a record outlasts its certificate.
const RETENTION_MS: u64 = 30 * 24 * 3600 * 1000;
/// The records that are kept of one holder. Each copy of a client file renews on its own.
const MAX_PER_HOLDER: usize = 256;
/// The records that one command removes.
const MAX_FORGOTTEN: usize = 100_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
    Valid,
    /// Still valid, but its holder has a newer one.
    Renewed,
    Expired,
    Revoked,
    /// Its root is no longer trusted.
    Retired,
}

/// An issued certificate.
pub(super) struct Record {
    pub(super) summary: Summary,
    pub(super) digest: Vec<u8>,
    pub(super) status: Status,
    /// The names for which it is valid, without the public names.
    pub(super) hosts: BTreeSet<String>,
    pub(super) origin: Origin,
    /// The number of newer certificates of its holder.
    successors: usize,
}

impl Record {
    /// Whether it is beyond the bound on the records of its holder.
    pub(super) fn is_surplus(&self) -> bool {
        self.successors >= MAX_PER_HOLDER
    }

    /// Whether TLS accepts the certificate.
    pub(super) fn is_usable(&self) -> bool {
        matches!(self.status, Status::Valid | Status::Renewed)
    }
}

/// Returns the serial numbers of the lineages that have a usable certificate.
pub(super) fn usable_lineages(records: &[Record]) -> HashSet<u64> {
    let usable = records.iter().filter(|it| it.is_usable());
    usable.map(|it| it.summary.lineage.serial).collect()
}

/// Returns the records of these rows, newest first.
fn parse(
    rows: Vec<CertificateRow>,
    trust: &TrustRow,
    now_ms: u64,
) -> Result<Vec<Record>, ScmError> {
    let mut parsed = Vec::new();
    for row in rows {
        let der = from_pem(&row.pem)?;
        // TLS accepts no certificate without a summary.
        if let Ok(summary) = Summary::of(&der) {
            parsed.push((summary, der, row.origin.unwrap_or_default()));
        }
    }
    parsed.sort_by_key(|(summary, ..)| std::cmp::Reverse(summary.serial));
    parsed.dedup_by(|one, other| one.1 == other.1);
    // A request whose reply was lost starts a second lineage for the same file.
    let (mut by_key, mut files) = (HashMap::new(), HashMap::new());
    for (summary, ..) in parsed
        .iter()
        .filter(|it| it.0.serial == it.0.lineage.serial)
    {
        files.insert(
            summary.serial,
            *by_key.entry(summary.key.clone()).or_insert(summary.serial),
        );
    }
    let oldest_root_ms = trust.root.as_ref().map_or(0, |root| root.created_ms);
    let (mut seen, mut records) = (HashMap::new(), Vec::new());
    for (summary, der, origin) in parsed {
        let file = *files
            .get(&summary.lineage.serial)
            .unwrap_or(&summary.lineage.serial);
        let subject = &summary.subject;
        // A server has one certificate at a time, and a user one for each file.
        let file = (summary.is_root || !subject.role.is_server()).then_some(file);
        let count = seen
            .entry((subject.role, subject.id.clone(), file))
            .or_insert(0_usize);
        let successors = *count;
        *count += 1;
        let status = if summary.expires_ms <= now_ms {
            Status::Expired
        } else if trust.revocations.iter().any(|it| covers(it, &summary)) {
            Status::Revoked
        } else if summary.root_ms < oldest_root_ms {
            Status::Retired
        } else if successors > 0 {
            Status::Renewed
        } else {
            Status::Valid
        };
        records.push(Record {
            summary,
            digest: digest(&der),
            hosts: certified_hosts(&der).unwrap_or_default(),
            origin,
            status,
            successors,
        });
    }
    omit_public_names(&mut records);
    Ok(records)
}

/// A public name may be that of one host, whose removal must not revoke all gateways. Only renewals add such names.
fn omit_public_names(records: &mut [Record]) {
    let mut first = HashMap::new();
    for Record { summary, hosts, .. } in records.iter_mut().rev() {
        if summary.subject.role.serves_https() {
            let own = first
                .entry(summary.lineage.serial)
                .or_insert_with(|| hosts.clone());
            hosts.retain(|it| own.contains(it));
        }
    }
}

/// Reads and prunes the records of issued certificates.
pub(crate) struct CertificateRecords {
    clock: Arc<dyn Clock>,
    jumps: JumpDetector,
    store: Arc<Store>,
    log: Arc<Log>,
    authorities: Arc<Authorities>,
}

impl CertificateRecords {
    pub(crate) fn new(
        clock: &Arc<dyn Clock>,
        store: &Arc<Store>,
        log: &Arc<Log>,
        authorities: &Arc<Authorities>,
    ) -> Arc<Self> {
        Arc::new(Self {
            clock: clock.clone(),
            jumps: JumpDetector::new(&**clock),
            store: store.clone(),
            log: log.clone(),
            authorities: authorities.clone(),
        })
    }

    /// Returns the stored certificates and this SCM's own chain, newest first.
    pub(super) async fn certificate_records(&self) -> Result<Vec<Record>, ScmError> {
        self.records_where(|_| true).await
    }

    /// Like [`Self::certificate_records`], but parses only the `wanted` rows.
    pub(super) async fn records_where(
        &self,
        wanted: impl Fn(&CertificateRow) -> bool + Send + 'static,
    ) -> Result<Vec<Record>, ScmError> {
        let (store, now_ms) = (self.store.clone(), self.clock.wall_ms());
        let own = self.authorities.authority_certificates().into_iter();
        let read = ozone_kv::blocking(move || {
            let mut rows = store.certificates()?;
            rows.extend(own.map(|pem| CertificateRow {
                pem,
                ..CertificateRow::default()
            }));
            rows.retain(wanted);
            let trust = store.model().trust().clone();
            parse(rows, &trust, now_ms)
        });
        read.await.unwrap_or(Err(ScmError::ShuttingDown))
    }

    /// Lists the newest certificate of each holder unless it has expired, or `all`.
    pub(crate) async fn list_certificates(&self, all: bool) -> Result<CertificateList, ScmError> {
        let mut records = self.certificate_records().await?;
        records.retain(|it| all || (it.successors == 0 && it.status != Status::Expired));
        Ok(self.describe_certificates(&records))
    }

    pub(super) fn describe_certificates(&self, records: &[Record]) -> CertificateList {
        let trust = self.store.model().trust().clone();
        let rotation_started_ms = trust.next_root.map_or(0, |root| root.created_ms);
        let describe = |Record {
                            summary, status, ..
                        }: &Record| CertificateInfo {
            serial: summary.serial,
            role: match summary.is_root {
                true => "root".to_owned(),
                false => summary.subject.role.to_string(),
            },
            id: summary.subject.id.clone(),
            host: summary.subject.host.clone(),
            issued_ms: summary.issued_ms,
            expires_ms: summary.expires_ms,
            status: format!("{status:?}").to_lowercase(),
            old_root: summary.root_ms < rotation_started_ms,
        };
        CertificateList {
            certificates: records.iter().rev().map(describe).collect(),
            revocations: trust.revocations,
            rotation_started_ms,
        }
    }

    /// Returns a wall time in ms that has surely passed: 0, unless the clock has been steady for a day. Otherwise one
    /// start with a clock that is ahead would drop a revocation, and its certificate would work again afterwards.
    fn past_ms(&self) -> u64 {
        self.jumps
            .read(&*self.clock)
            .cutoff_ms(PLAUSIBLE_GAP)
            .unwrap_or(0)
    }

    /// Removes the records that are beyond the bounds.
    pub(super) async fn prune_certificates(&self) -> Result<(), ScmError> {
        let (mut records, now_ms) = (self.certificate_records().await?, self.past_ms());
        // The first record of a lineage links it to its host.
        let first = usable_lineages(&records);
        records.retain(|it| !first.contains(&it.summary.serial));
        records.retain(|it| it.is_surplus() || it.summary.expires_ms + RETENTION_MS < now_ms);
        let forget: Vec<u64> = records
            .iter()
            .take(MAX_FORGOTTEN)
            .map(|it| it.summary.serial)
            .collect();
        if forget.is_empty() {
            return Ok(());
        }
        self.change_trust(ChangeTrust {
            forget,
            ..ChangeTrust::default()
        })
        .await
    }

    pub(super) async fn change_trust(&self, change: ChangeTrust) -> Result<(), ScmError> {
        // Ended revocations must not keep a new one out.
        let count = self.store.model().trust().revocations.len() + change.revoke.len();
        let now_ms = match count > MAX_REVOCATIONS / 2 {
            true => self.clock.wall_ms(),
            false => self.past_ms(),
        };
        self.log
            .propose(Command::ChangeTrust(ChangeTrust { now_ms, ..change }))
            .await
            .map(drop)
    }
}
