//! The metrics of hosts, disks, repairs and backups.

use std::collections::HashMap;

use ozone_proto::scm::ServiceState;
use ozone_telemetry::metric::{self, Page};

use crate::cluster::Observation;
use crate::hosts::{self, host_of};

pub(super) fn add_totals(page: &mut Page, seen: &Observation) {
    let Some(status) = seen.status() else {
        return;
    };
    let space = seen.storage();
    for (kind, bytes) in [
        ("capacity", space.capacity),
        ("blocks", space.blocks),
        ("metadata", space.metadata),
        ("logs", space.logs),
        ("reserved", space.reserved),
        ("free", space.free),
    ] {
        page.add(metric::RECON_STORAGE_BYTES, &[kind], bytes as f64);
    }
    for state in ["HEALTHY", "STALE", "DEAD"] {
        let nodes = seen.datanodes().filter(|node| node.0.health == state);
        page.add(metric::RECON_DATANODES, &[state], nodes.count() as f64);
    }
    let deleted = status.pending_deleted_blocks;
    page.add(metric::RECON_DELETION_BACKLOG, &[], deleted as f64);
    let Some(survey) = seen.survey() else {
        return;
    };
    for (state, sample) in [
        ("missing", survey.missing.as_ref()),
        ("damaged", survey.damaged.as_ref()),
        ("under_replicated", survey.under_replicated.as_ref()),
        ("unconfirmed", survey.unconfirmed.as_ref()),
        ("misplaced", seen.containers("MIS_REPLICATED")),
    ] {
        let count = sample.map_or(0, |it| it.count);
        page.add(metric::RECON_REPAIR_BACKLOG, &[state], count as f64);
    }
}

pub(super) fn add_hosts(page: &mut Page, seen: &Observation) {
    let (hosts, mut of_datanode) = (hosts::list(seen), HashMap::new());
    for host in &hosts {
        let address = host.address.as_str();
        of_datanode.extend(host.datanodes.iter().map(|id| (id.as_str(), address)));
        for service in host
            .services
            .iter()
            .filter(|it| it.state() != ServiceState::Unknown)
        {
            let is_up = service.state() == ServiceState::Up;
            page.add(
                metric::RECON_SERVICE_UP,
                &[address, &service.name],
                is_up.into(),
            );
        }
    }
    for (node, disk) in seen.disks() {
        let host = of_datanode.get(node.uuid()).copied().unwrap_or_default();
        let (node, dir) = (node.address(), disk.location.as_str());
        page.add(
            metric::RECON_DISK_FAILED,
            &[host, &node, dir],
            disk.failed.into(),
        );
        for (kind, bytes) in [
            ("capacity", disk.capacity),
            ("blocks", disk.used),
            ("free", disk.remaining),
        ] {
            page.add(
                metric::RECON_DISK_BYTES,
                &[host, &node, dir, kind],
                bytes as f64,
            );
        }
    }
}

pub(super) fn add_backups(page: &mut Page, seen: &Observation) {
    for (member, report) in seen.replicas() {
        let mut backups = report.backups.iter().flat_map(|it| &it.backups);
        if let Some((newest, server)) = backups
            .rfind(|it| it.damage.is_empty())
            .zip(report.server.as_ref())
        {
            let age = server.wall_ms.saturating_sub(newest.created_ms) as f64 / 1000.0;
            let labels = [
                &*host_of(&member.address),
                member.service.word(),
                &member.name,
            ];
            page.add(metric::RECON_BACKUP_AGE_SECONDS, &labels, age);
        }
    }
}
