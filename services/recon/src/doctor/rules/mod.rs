//! The table of rules, and the phrases that they share.

mod abandoned_drafts;
mod backup_incomplete;
mod backup_missing;
mod certificate_expiry;
mod class_full;
mod clock_in_doubt;
mod clock_skew;
mod containers_damaged;
mod containers_missing;
mod containers_unknown;
mod conversion_failing;
mod copies_unconfirmed;
mod database_corrupt;
mod datanode_dead;
mod datanode_silent;
mod datanode_unreachable;
mod deletion_suspended;
mod disk_failed;
mod disk_filling;
mod disk_full;
mod disk_nearly_full;
mod disk_replaced;
mod disk_slow;
mod disk_stalled;
mod domain_loss;
mod drain_blocked;
mod few_members;
mod files_unreadable;
mod garbage;
mod host_down;
mod job_postponed;
mod kept_files;
mod leader_changes;
mod lease_wait;
mod lifecycle_stalled;
mod link_slow;
mod lock_wait;
mod log_stalled;
mod master_key;
mod master_key_local;
mod member_down;
mod member_lagging;
mod metadata_disk_full;
mod mirror_lag;
mod misplaced;
mod mount_silent;
mod no_leader;
mod no_pipeline;
mod old_authority;
mod old_mount;
mod old_server;
mod pipeline_lagging;
mod quorum_domain;
mod quota;
mod rack_unknown;
mod recovered_files;
mod repair_space;
mod replaced_copies;
mod replica_diverged;
mod replication_stopped;
mod revocation_missed;
mod root_rotation;
mod safe_mode;
mod schedule_overdue;
mod service_down;
mod settings_differ;
mod shared_host;
mod simple_authentication;
mod single_copy;
mod snapshot_space;
mod stale_uploads;
mod stranded_space;
mod unconverted;
mod under_replicated;
mod upgrade_pending;
mod webhook_behind;

use std::fmt::Display;

use std::time::Duration;

use ozone_common::units::{rounded_duration, rounded_size as size};
use ozone_proto::monitor::ReplicaReport;
use ozone_proto::monitor::{DatanodeReport, ServerReport};
use ozone_proto::scm::{ContainerSample, StorageReport};

use super::{Finding, Severity};
use crate::cluster::{Datanode, Failure, Member, Observation, Service};

pub(super) type Rule = (&'static str, fn(&Observation) -> Vec<Finding>);

macro_rules! rules {
    ($($name:ident),* $(,)?) => { &[$((stringify!($name), $name::check)),*] };
}

/// Causes come before their consequences.
pub(super) const ALL: &[Rule] = rules![
    no_leader,
    host_down,
    member_down,
    service_down,
    disk_slow,
    link_slow,
    leader_changes,
    member_lagging,
    log_stalled,
    replica_diverged,
    database_corrupt,
    metadata_disk_full,
    clock_skew,
    clock_in_doubt,
    certificate_expiry,
    revocation_missed,
    root_rotation,
    old_authority,
    simple_authentication,
    settings_differ,
    master_key,
    master_key_local,
    datanode_silent,
    datanode_unreachable,
    datanode_dead,
    disk_failed,
    disk_replaced,
    disk_stalled,
    disk_full,
    disk_nearly_full,
    disk_filling,
    repair_space,
    stranded_space,
    class_full,
    deletion_suspended,
    safe_mode,
    no_pipeline,
    pipeline_lagging,
    containers_missing,
    containers_damaged,
    containers_unknown,
    files_unreadable,
    under_replicated,
    copies_unconfirmed,
    replication_stopped,
    drain_blocked,
    conversion_failing,
    unconverted,
    single_copy,
    shared_host,
    rack_unknown,
    misplaced,
    domain_loss,
    quorum_domain,
    few_members,
    backup_missing,
    backup_incomplete,
    mirror_lag,
    webhook_behind,
    old_server,
    upgrade_pending,
    mount_silent,
    lease_wait,
    lock_wait,
    job_postponed,
    old_mount,
    lifecycle_stalled,
    schedule_overdue,
    quota,
    garbage,
    replaced_copies,
    snapshot_space,
    abandoned_drafts,
    recovered_files,
    kept_files,
    stale_uploads
];

/// With less than this left, a disk takes no chunk.
const FULL_BYTES: u64 = 4 << 20;
const LISTED_IDS: usize = 5;
/// Pacing. A mount renews four times a second, and counts as silent after this time.
const SILENT_MS: u64 = 3000;
/// Pacing. A disk or a link with this delay is named. An idle hard disk needs a tenth of it.
const SLOW_MS: u64 = 100;
/// Pacing. The delays that are a warning. Bulk transfers keep the disks and links of datanodes busy by intent.
const MEMBER_WARNING_MS: u64 = 300;
const DATANODE_WARNING_MS: u64 = 1000;

/// Returns `None` for a delay that is not worth a finding.
fn slowness(ms: u64, warning_ms: u64) -> Option<Severity> {
    let severity = if ms < warning_ms {
        Severity::Notice
    } else {
        Severity::Warning
    };
    (ms >= SLOW_MS).then_some(severity)
}

/// Returns the reports of the datanodes that send heartbeats.
fn datanode_reports(seen: &Observation) -> impl Iterator<Item = (Datanode<'_>, &DatanodeReport)> {
    let heard = seen.datanodes().filter(|node| !node.is_silent());
    heard.filter_map(|node| Some((node, node.0.report.as_ref()?)))
}

fn time(ms: u64) -> String {
    rounded_duration(Duration::from_millis(ms))
}

pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Quotes a word for a shell.
fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Returns the command that starts or restarts a service. An installed cluster may have no systemd.
fn control(seen: &Observation, verb: &str, service: &str, server: impl Display) -> String {
    match seen.scms.is_installed {
        true => format!("ozone host {verb} {service}   # on the host of {server}"),
        false => format!(
            "systemctl {verb} ozone-{service}   # on the host of {server}; or start `ozone up` again"
        ),
    }
}

/// Returns the command that shows the log of a service.
fn show_log(seen: &Observation, service: &str, server: impl Display) -> String {
    match seen.scms.is_installed {
        true => format!(
            "ozone doctor --bundle   # on the host of {server}; the report ends with its logs"
        ),
        false => format!(
            "journalctl -e -u 'ozone-{service}'   # on the host of {server}; or see ozone.log of `ozone up`"
        ),
    }
}

fn restart(seen: &Observation, member: &Member) -> String {
    let verb = match (&member.report, member.service) {
        (Err(Failure::OtherService), Service::Om) => {
            return "ozone getconf confKey ozone.om.address".to_owned();
        }
        (Err(Failure::OtherService), Service::Scm) => {
            return "ozone getconf confKey ozone.scm.client.address".to_owned();
        }
        (Err(Failure::Down(_)), _) => "start",
        _ => "restart",
    };
    control(seen, verb, member.service.word(), member)
}

/// Returns the command that ends a session.
fn evict(session: u64) -> String {
    format!("ozone client evict {session}   # discards its unsent changes and its locks")
}

/// Returns how long the mount of a session has been silent, unless it renews its leases.
fn silence(seen: &Observation, session: u64) -> Option<u64> {
    let silent_ms = seen.mount(session)?.silent_ms;
    (silent_ms >= SILENT_MS).then_some(silent_ms)
}

/// Explains why a mount keeps a recalled delegation.
fn why_not_returned(seen: &Observation, session: u64) -> String {
    let holder = seen.client(session);
    match silence(seen, session) {
        Some(ms) => format!(
            "{holder} may have unsent changes, and has been unresponsive for {}",
            time(ms)
        ),
        None => format!(
            "{holder} is responding, but does not finish a recall of its delegation: it may be unable to reach the datanodes"
        ),
    }
}

fn directories(report: &ReplicaReport) -> String {
    report
        .directories
        .iter()
        .map(|dir| &*dir.path)
        .collect::<Vec<_>>()
        .join(" or ")
}

fn is_full(disk: &StorageReport) -> bool {
    disk.remaining < FULL_BYTES
}

/// Returns the used bytes of the disk's filesystem that the datanode has not written there.
fn foreign_bytes(disk: &StorageReport) -> u64 {
    [disk.used, disk.metadata, disk.remaining, disk.reserved]
        .into_iter()
        .fold(disk.capacity, u64::saturating_sub)
}

fn space_owner(disk: &StorageReport) -> String {
    format!(
        "the datanode's blocks use {} and other files use {}, out of {}",
        size(disk.used),
        size(foreign_bytes(disk)),
        size(disk.capacity)
    )
}

/// Returns the command that finds what fills a disk.
fn free_space(node: Datanode<'_>, disk: &StorageReport) -> String {
    match foreign_bytes(disk) > disk.used {
        true => format!(
            "du -axh -d 2 \"$(findmnt -no TARGET -T {})\" | sort -h | tail   # on the host of {node}",
            quoted(&disk.location)
        ),
        false => "ozone admin namespace du --replica /".to_owned(),
    }
}

fn containers(sample: &ContainerSample) -> String {
    let ids: Vec<_> = sample
        .ids
        .iter()
        .take(LISTED_IDS)
        .map(i64::to_string)
        .collect();
    let more = if sample.count > ids.len() as u64 {
        ", …"
    } else {
        ""
    };
    format!(
        "{} ({}{more})",
        counted(sample.count, "container"),
        ids.join(", ")
    )
}

/// Names the datanodes and disks whose copies are gone.
fn lost_copies(seen: &Observation) -> String {
    let dead = seen
        .datanodes()
        .filter(|node| seen.probe_failure(*node).is_some())
        .map(|node| format!("{node} does not answer"));
    let failed = seen.disks().filter(|(_, disk)| disk.failed);
    let failed =
        failed.map(|(node, disk)| format!("the disk {} of {node} has failed", disk.location));
    let causes: Vec<_> = dead.chain(failed).take(LISTED_IDS).collect();
    match causes.is_empty() {
        true => "copies are damaged or lag behind, or a datanode has lost them".to_owned(),
        false => causes.join("; "),
    }
}

/// Returns the name and the report of each server that replies.
fn servers(seen: &Observation) -> Vec<(String, &ServerReport)> {
    let members = seen
        .replicas()
        .filter_map(|(member, report)| Some((member.to_string(), report.server.as_ref()?)));
    let datanodes = datanode_reports(seen)
        .filter_map(|(node, report)| Some((node.to_string(), report.server.as_ref()?)));
    members.chain(datanodes).collect()
}
