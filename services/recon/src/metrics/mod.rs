//! The metrics of the whole cluster, and the servers that have further ones (docs/reference/metrics.md). Each scrape
//! computes them anew, so a series ends with its object. A figure that no leader reports is absent, not 0.

mod quotas;
mod servers;
mod targets;
#[cfg(test)]
mod tests;
mod usage;

use std::collections::BTreeMap;

use ozone_telemetry::metric::{self, Page};

pub(crate) use self::quotas::add_quotas;
pub(crate) use self::targets::targets;
pub(crate) use self::usage::Usage;
use crate::cluster::Observation;
use crate::doctor::{Diagnosis, Finding, Severity, rule_names};

/// Further findings of a rule share the series without an object.
const MAX_OBJECTS_OF_RULE: usize = 100;

/// Returns the series that name nothing.
pub(crate) fn anonymous(seen: &Observation) -> Page {
    let mut page = Page::default();
    add_findings(&mut page, Diagnosis::of(seen).findings, 0);
    servers::add_totals(&mut page, seen);
    page
}

/// Returns all series.
pub(crate) fn named(seen: &Observation, usage: Option<&Usage>) -> Page {
    let mut page = Page::default();
    add_findings(&mut page, Diagnosis::of(seen).findings, MAX_OBJECTS_OF_RULE);
    servers::add_totals(&mut page, seen);
    servers::add_hosts(&mut page, seen);
    servers::add_backups(&mut page, seen);
    if let Some(usage) = usage {
        usage.add_to(&mut page);
    }
    page
}

fn add_findings(page: &mut Page, mut findings: Vec<Finding>, max_objects: usize) {
    for rule in rule_names() {
        for severity in Severity::ALL {
            page.add(metric::RECON_FINDINGS, &[rule, severity.as_str(), ""], 0.0);
        }
    }
    // All Recons must name the same objects.
    findings.sort_by(|a, b| (b.severity, &a.object).cmp(&(a.severity, &b.object)));
    let mut counts = BTreeMap::<&str, usize>::new();
    for finding in &findings {
        let count = counts.entry(finding.rule).or_default();
        *count += 1;
        let object = if *count <= max_objects {
            finding.object.as_str()
        } else {
            ""
        };
        let labels = [finding.rule, finding.severity.as_str(), object];
        page.add(metric::RECON_FINDINGS, &labels, 1.0);
    }
}
