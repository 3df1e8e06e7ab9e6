//! Backups and certificates.

use ozone_proto::backup::{BackupInfo, BackupReport};
use ozone_proto::scm::{CertificateInfo, CertificateList, ListCertificatesRequest};

use super::replies::protection::{Backup, BackupState, Certificate, Certificates, ServerBackups};
use super::{Call, Result, within_deadline};
use crate::cluster::Member;

fn backup(info: BackupInfo) -> Backup {
    Backup {
        reason: info.reason().as_str_name().trim_start_matches("REASON_"),
        id: info.id,
        created_ms: info.created_ms,
        bytes: info.bytes,
        added_bytes: info.added_bytes,
        damage: info.damage,
    }
}

fn state(report: &BackupReport) -> BackupState {
    match report.backups.last() {
        _ if !report.enabled => BackupState::Off,
        _ if !report.failure.is_empty() => BackupState::Failing,
        _ if report.overdue => BackupState::Overdue,
        Some(newest) if !newest.damage.is_empty() => BackupState::Failing,
        Some(_) => BackupState::Current,
        None => BackupState::Pending,
    }
}

fn backups_of(member: &Member) -> ServerBackups {
    let report = member
        .report
        .as_ref()
        .ok()
        .and_then(|it| it.backups.clone());
    let state = report.as_ref().map_or(BackupState::Unknown, state);
    let report = report.unwrap_or_default();
    ServerBackups {
        server: member.to_string(),
        state,
        location: report.location,
        encrypted: report.encrypted,
        failure: report.failure,
        backups: report.backups.into_iter().rev().map(backup).collect(),
    }
}

pub(super) async fn backups(call: Call) -> Result<Vec<ServerBackups>> {
    Ok(call.seen().members().map(backups_of).collect())
}

fn certificate(info: CertificateInfo) -> Certificate {
    Certificate {
        serial: info.serial.to_string(),
        role: info.role,
        id: info.id,
        host: info.host,
        expires_ms: info.expires_ms,
        status: info.status,
    }
}

/// With security off, no certificate is in use.
pub(super) async fn certificate_list(call: &Call) -> Result<CertificateList> {
    if !call.app.secure {
        return Ok(CertificateList::default());
    }
    let mut scm = call.scm()?;
    within_deadline(scm.list_certificates(ListCertificatesRequest::default())).await
}

pub(super) async fn certificates(call: Call) -> Result<Certificates> {
    let (offset, limit) = (call.parsed("offset", 0)?, call.limit()?);
    let mut list = certificate_list(&call).await?;
    list.certificates.sort_by_key(|it| it.expires_ms);
    let all = list.certificates.into_iter();
    Ok(Certificates {
        total_count: all.len(),
        rotation_started_ms: Some(list.rotation_started_ms).filter(|ms| *ms > 0),
        certificates: all.skip(offset).take(limit).map(certificate).collect(),
    })
}
