//! Turns an observation into findings. Each rule is a pure function in a file of `rules/`.
//!
//! A rule also needs a test in `tests/cluster/doctor/` that injects its fault, and a line in docs/operations/monitoring.md.

mod mute;
mod rules;
#[cfg(test)]
mod tests;
mod tolerance;

use std::fmt::Display;

use ozone_common::terminal::printable;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use utoipa::ToSchema;

pub use self::mute::set_muted;
pub use self::tolerance::Tolerance;
use crate::Action;
use crate::cluster::Observation;

/// How soon an operator must act.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Worth knowing; nothing is at risk.
    Notice,
    /// Some work waits, data is at risk, or either will soon be the case.
    Warning,
    /// Reads or writes fail.
    Critical,
}

impl Severity {
    pub const ALL: [Self; 3] = [Self::Notice, Self::Warning, Self::Critical];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Notice => "notice",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// One problem. The texts are sentences.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct Finding {
    /// The name of the rule's file.
    pub rule: &'static str,
    pub severity: Severity,
    /// The host, server, disk, bucket or mount that has the problem; empty for the cluster. It identifies an alert, so it
    /// must not change while the problem lasts.
    #[serde(skip)]
    pub object: String,
    pub problem: String,
    pub cause: String,
    /// On users.
    pub effect: String,
    /// The next command, for a shell.
    pub command: String,
    /// Set if Recon can do the same as the command.
    pub action: Option<Remedy>,
}

/// A button of the console.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct Remedy {
    pub label: &'static str,
    pub request: Action,
}

impl Finding {
    fn new(severity: Severity, problem: impl Into<String>) -> Self {
        let empty = String::new;
        Self {
            rule: "",
            severity,
            object: empty(),
            problem: sentence(problem),
            cause: empty(),
            effect: empty(),
            command: empty(),
            action: None,
        }
    }

    fn about(self, object: impl Display) -> Self {
        Self {
            object: printable(&object.to_string()),
            ..self
        }
    }

    fn about_disk(self, server: impl Display, dir: &str) -> Self {
        self.about(format_args!("disk {dir} of {server}"))
    }

    fn cause(self, text: impl Into<String>) -> Self {
        Self {
            cause: sentence(text),
            ..self
        }
    }

    fn effect(self, text: impl Into<String>) -> Self {
        Self {
            effect: sentence(text),
            ..self
        }
    }

    fn command(self, text: impl Into<String>) -> Self {
        Self {
            command: printable(&text.into()),
            ..self
        }
    }

    fn action(self, label: &'static str, request: Action) -> Self {
        Self {
            action: Some(Remedy { label, request }),
            ..self
        }
    }
}

fn sentence(text: impl Into<String>) -> String {
    let mut text = printable(&text.into());
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text + "."
}

/// The names of all rules.
pub fn rule_names() -> impl Iterator<Item = &'static str> {
    rules::ALL.iter().map(|(name, _)| *name)
}

/// All findings of one observation.
#[derive(Debug, Clone)]
pub struct Diagnosis {
    /// The most severe first, and among equals the causes before their consequences.
    pub findings: Vec<Finding>,
    /// The notices of `muted_rules`, which are not among `findings`.
    pub muted: Vec<Finding>,
    pub muted_rules: Vec<String>,
    /// One sentence on the state of the cluster.
    pub summary: String,
    pub tolerance: Tolerance,
    /// All data committed before this time, in ms since the epoch, was counted.
    surveyed_ms: Option<u64>,
}

/// A diagnosis, as `ozone doctor --json` and `/api/v1/findings` give it.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Report {
    /// `healthy`, or the highest severity.
    state: &'static str,
    summary: String,
    survives: Tolerance,
    survives_summary: String,
    /// All data committed before this time was counted.
    surveyed_at: Option<u64>,
    findings: Vec<Finding>,
    /// The notices of `mutedRules`, which are not among `findings`.
    muted: Vec<Finding>,
    muted_rules: Vec<String>,
}

impl Diagnosis {
    pub fn of(seen: &Observation) -> Self {
        let of_rule = |&(rule, check): &rules::Rule| {
            check(seen)
                .into_iter()
                .map(move |finding| Finding { rule, ..finding })
        };
        let muted_rules = &seen.scms.muted_rules;
        let (muted, mut findings): (Vec<Finding>, Vec<Finding>) = rules::ALL
            .iter()
            .flat_map(of_rule)
            .partition(|it| it.severity == Severity::Notice && muted_rules.contains(it.rule));
        findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
        let urgent = findings
            .iter()
            .filter(|finding| finding.severity > Severity::Notice)
            .count();
        let summary = match (findings.first(), urgent) {
            (Some(worst), 1) => format!("One problem needs attention. {}", worst.problem),
            (Some(worst), 2..) => format!("{urgent} problems need attention. {}", worst.problem),
            _ => healthy(seen),
        };
        let summary = match muted.len() as u64 {
            0 => summary,
            count => format!("{summary} Muted: {}.", rules::counted(count, "notice")),
        };
        Self {
            findings,
            muted,
            muted_rules: muted_rules.iter().cloned().collect(),
            summary,
            tolerance: Tolerance::of(seen),
            surveyed_ms: seen.survey().map(|survey| survey.began_ms),
        }
    }

    /// `None` without findings.
    pub fn severity(&self) -> Option<Severity> {
        self.findings.first().map(|worst| worst.severity)
    }

    /// The form of `ozone doctor --json`.
    pub fn to_json(&self) -> Value {
        json!(self.report())
    }

    pub(crate) fn report(&self) -> Report {
        Report {
            state: self.severity().map_or("healthy", Severity::as_str),
            summary: self.summary.clone(),
            survives: self.tolerance,
            survives_summary: self.tolerance.to_string(),
            surveyed_at: self.surveyed_ms,
            findings: self.findings.clone(),
            muted: self.muted.clone(),
            muted_rules: self.muted_rules.clone(),
        }
    }
}

fn healthy(seen: &Observation) -> String {
    let running = seen.expected_datanodes().count() as u64;
    let free = ozone_common::units::rounded_size(seen.usable_bytes().unwrap_or(0));
    format!(
        "The cluster is healthy, with {} and {free} free for files.",
        rules::counted(running, "datanode")
    )
}
