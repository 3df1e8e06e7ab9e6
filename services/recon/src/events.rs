//! The event history: the differences between successive observations of the cluster.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;

use ozone_common::terminal::printable;
use ozone_proto::monitor::EvictionReport;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::cluster::{Observation, Service};
use crate::doctor::{Diagnosis, Finding, Severity};
use crate::state_file::StateFile;

const MAX_EVENTS: usize = 5000;
/// The findings of one rule that an event quotes.
const QUOTED_FINDINGS: usize = 3;

/// A change of the cluster.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Event {
    /// Grows with each event.
    id: u64,
    /// When Recon has noticed the change.
    at_ms: u64,
    /// A rule of the doctor, or `leader`, `datanode`, `eviction` or `recon`.
    source: String,
    /// Set if a problem has begun or changed.
    severity: Option<Severity>,
    text: String,
}

/// The findings of one rule.
#[derive(Clone, Serialize, Deserialize)]
struct Problem {
    severity: Severity,
    count: usize,
    text: String,
}

/// Holds the last observed state too, so that a restart neither repeats an event nor misses a lasting change.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Timeline {
    events: VecDeque<Event>,
    /// By rule.
    problems: BTreeMap<String, Problem>,
    /// By service or datanode.
    states: BTreeMap<String, String>,
    /// The session and the time of the latest evictions. A leader reports each of them many times.
    #[serde(default)]
    evictions: VecDeque<(u64, u64)>,
}

impl Timeline {
    fn last_id(&self) -> u64 {
        self.events.back().map_or(0, |event| event.id)
    }

    fn push(&mut self, at_ms: u64, source: &str, severity: Option<Severity>, text: &str) {
        self.events.push_back(Event {
            // An id is the cursor of a page, which another Recon may serve.
            id: at_ms.max(self.last_id() + 1),
            at_ms,
            source: source.to_owned(),
            severity,
            text: printable(text),
        });
        if self.events.len() > MAX_EVENTS {
            self.events.pop_front();
        }
    }

    /// Stores the state of `subject`, and returns whether it is new.
    fn changes(&mut self, subject: String, state: &str) -> bool {
        self.states.insert(subject, state.to_owned()).as_deref() != Some(state)
    }

    fn compare_servers(&mut self, at_ms: u64, seen: &Observation) {
        for leader in [Service::Om, Service::Scm]
            .into_iter()
            .filter_map(|it| seen.leader(it))
        {
            if self.changes(leader.service.to_string(), &leader.address) {
                self.push(at_ms, "leader", None, &format!("{leader} leads."));
            }
        }
        for node in seen.datanodes() {
            let (id, address) = (node.uuid(), node.address());
            if let Some(report) = &node.0.report
                && self.changes(format!("{id} start"), &report.started_ms.to_string())
            {
                self.push(
                    at_ms,
                    "datanode",
                    None,
                    &format!("Datanode {address} has started."),
                );
            }
            let state = node.state().as_str_name().to_lowercase().replace('_', " ");
            if self.changes(id.to_owned(), &state) {
                self.push(
                    at_ms,
                    "datanode",
                    None,
                    &format!("Datanode {address} is {state}."),
                );
            }
        }
    }

    fn add_evictions(&mut self, at_ms: u64, reported: &[EvictionReport]) {
        for eviction in reported {
            let key = (eviction.session, eviction.time_ms);
            if self.evictions.contains(&key) {
                continue;
            }
            self.evictions.push_back(key);
            if self.evictions.len() > MAX_EVENTS {
                self.evictions.pop_front();
            }
            let held = match eviction.paths.is_empty() {
                true => String::new(),
                false => format!(" It held {}.", eviction.paths.join(", ")),
            };
            let text = format!(
                "The OM has evicted {}: {}.{held}",
                eviction.description, eviction.cause
            );
            self.push(at_ms, "eviction", Some(Severity::Warning), &text);
        }
    }

    /// `findings` has the most severe first. Unless the observation `is_complete`, an absent finding proves nothing.
    fn compare_findings(&mut self, at_ms: u64, findings: &[Finding], is_complete: bool) {
        let mut by_rule = BTreeMap::<&str, Vec<&Finding>>::new();
        for finding in findings {
            by_rule.entry(finding.rule).or_default().push(finding);
        }
        for (rule, problem) in std::mem::take(&mut self.problems) {
            if is_complete && !by_rule.contains_key(rule.as_str()) {
                self.push(at_ms, &rule, None, &format!("Ended: {}", problem.text));
            } else {
                self.problems.insert(rule, problem);
            }
        }
        for (rule, found) in by_rule {
            let (severity, count) = (found[0].severity, found.len());
            // The texts hold times and sizes, which differ in every observation.
            let known = self.problems.get(rule);
            if known.is_some_and(|it| (it.severity, it.count) == (severity, count)) {
                continue;
            }
            let quoted = found.iter().take(QUOTED_FINDINGS);
            let mut texts: Vec<_> = quoted.map(|it| it.problem.clone()).collect();
            texts.extend((count > QUOTED_FINDINGS).then(|| format!("({count} in all.)")));
            let text = texts.join(" ");
            self.push(at_ms, rule, Some(severity), &text);
            self.problems.insert(
                rule.to_owned(),
                Problem {
                    severity,
                    count,
                    text,
                },
            );
        }
    }
}

/// The newest events, in memory and on disk.
pub(crate) struct EventLog {
    file: StateFile,
    timeline: Mutex<Timeline>,
}

impl EventLog {
    /// Reads the earlier events, and notes the start of Recon. Blocks.
    pub(crate) fn open(dir: &Path, at_ms: u64) -> Self {
        let file = StateFile::new(dir, "events.json");
        let mut timeline: Timeline = file.load();
        timeline.push(at_ms, "recon", None, "Recon has started.");
        let timeline = Mutex::new(timeline);
        Self { file, timeline }
    }

    /// Adds the changes since the last call. `saved_id` is the result of that call, or 0.
    pub(crate) async fn record(&self, at_ms: u64, seen: &Observation, saved_id: u64) -> u64 {
        let mut next = self.timeline.lock().clone();
        let is_complete = seen.om().is_some() && seen.scm().is_some() && seen.survey().is_some();
        next.compare_servers(at_ms, seen);
        if let Some(om) = seen.om() {
            next.add_evictions(at_ms, &om.evictions);
        }
        // A muted notice has not ended.
        let Diagnosis {
            findings, muted, ..
        } = Diagnosis::of(seen);
        next.compare_findings(at_ms, &[findings, muted].concat(), is_complete);
        let last_id = next.last_id();
        if last_id != saved_id {
            if let Err(error) = self.file.save(next.clone()).await {
                tracing::warn!(%error, "cannot store the events: check ozone.recon.db.dir");
            }
            *self.timeline.lock() = next;
        }
        last_id
    }

    /// Returns events with an id below `before`, the newest first.
    pub(crate) fn page(&self, before: u64, limit: usize) -> Vec<Event> {
        let timeline = self.timeline.lock();
        let older = timeline.events.iter().rev().filter(|it| it.id < before);
        older.take(limit).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(problem: &str) -> Finding {
        Finding {
            object: String::new(),
            rule: "disk_full",
            severity: Severity::Warning,
            problem: problem.to_owned(),
            cause: String::new(),
            effect: String::new(),
            command: String::new(),
            action: None,
        }
    }

    #[test]
    fn a_problem_begins_once_and_ends_only_on_evidence() {
        let mut timeline = Timeline::default();
        timeline.compare_findings(1, &[finding("2 MiB left.")], true);
        timeline.compare_findings(2, &[finding("1 MiB left.")], true);
        timeline.compare_findings(3, &[], false);
        timeline.compare_findings(4, &[], true);
        let events: Vec<_> = timeline
            .events
            .iter()
            .map(|it| (it.at_ms, &*it.text))
            .collect();
        assert_eq!(events, [(1, "2 MiB left."), (4, "Ended: 2 MiB left.")]);
    }

    #[test]
    fn an_eviction_is_one_event_even_if_a_report_between_omits_it() {
        let mut timeline = Timeline::default();
        let reported = [EvictionReport::default()];
        timeline.add_evictions(1, &reported);
        timeline.add_evictions(2, &[]);
        timeline.add_evictions(3, &reported);
        assert_eq!(timeline.events.len(), 1);
    }

    #[test]
    fn an_id_marks_the_same_time_in_a_longer_history() {
        let (mut long, mut short) = (Timeline::default(), Timeline::default());
        long.push(1000, "recon", None, "");
        long.push(2000, "leader", None, "");
        short.push(2000, "leader", None, "");
        assert_eq!(long.last_id(), short.last_id());
    }

    #[test]
    fn a_full_history_drops_its_oldest_event() {
        let mut timeline = Timeline::default();
        for _ in 0..=MAX_EVENTS {
            timeline.push(0, "recon", None, "");
        }
        assert_eq!(
            (timeline.events.len(), timeline.events[0].id),
            (MAX_EVENTS, 2)
        );
    }
}
