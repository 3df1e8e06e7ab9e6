//! The rules that end the safe mode of a start.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};

use ozone_common::ids::ContainerId;

use crate::config::settings::Rules;
use crate::container::id_map::IdSet;
use crate::lock::Mutex;

/// The counts that the exit rules are checked against.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct ReportCounts {
    /// Registered datanodes.
    pub(super) datanodes: usize,
    /// Closed replicated containers with data.
    pub(super) containers: usize,
    /// Closed containers with data but no reported replica.
    pub(super) containers_unseen: usize,
    /// Closed striped containers with data, and those with too few reported units for a read.
    pub(super) striped: usize,
    pub(super) striped_unseen: usize,
    /// Open pipelines that a member reports.
    pub(super) pipelines_reported: usize,
    /// Unreported open pipelines that are still within the grace period.
    pub(super) pipelines_awaited: usize,
    /// The part of `pipelines_reported` with three members.
    pub(super) threes_reported: usize,
    /// The part of `pipelines_awaited` with three members.
    pub(super) threes_awaited: usize,
}

/// An exit rule that is not met.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum UnmetRule {
    /// Too few datanodes.
    Datanodes { have: usize, need: usize },
    /// Too many closed containers without a replica.
    Containers {
        /// Containers with a reported replica.
        have: usize,
        /// All closed containers with data.
        of: usize,
        /// Required fraction.
        share: f64,
    },
    /// Too many striped containers that cannot be read.
    Units { have: usize, of: usize },
    /// Some open pipelines are not reported.
    Pipelines { awaited: usize },
    /// No open pipeline at all.
    NoPipeline,
}

impl fmt::Display for UnmetRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Datanodes { have, need } => {
                write!(f, "{have} of {need} datanodes have registered")
            }
            Self::Containers { have, of, share } => write!(
                f,
                "{have} of {of} closed containers have a reported replica, {:.1} % are needed",
                share * 100.0
            ),
            Self::Units { have, of } => write!(
                f,
                "only {have} of {of} striped containers have enough reported units"
            ),
            Self::Pipelines { awaited } => {
                write!(f, "{awaited} open pipelines are not reported by any member")
            }
            Self::NoPipeline => f.write_str("no pipeline is open"),
        }
    }
}

/// Returns the first exit rule that is not met.
pub(super) fn check_exit(rules: &Rules, counts: &ReportCounts) -> Option<UnmetRule> {
    if counts.datanodes < rules.min_datanodes {
        return Some(UnmetRule::Datanodes {
            have: counts.datanodes,
            need: rules.min_datanodes,
        });
    }
    let have = counts.containers.saturating_sub(counts.containers_unseen);
    if (have as f64) < rules.container_share * counts.containers as f64 {
        let (of, share) = (counts.containers, rules.container_share);
        return Some(UnmetRule::Containers { have, of, share });
    }
    let (have, of) = (
        counts.striped.saturating_sub(counts.striped_unseen),
        counts.striped,
    );
    if (have as f64) < rules.container_share * of as f64 {
        return Some(UnmetRule::Units { have, of });
    }
    if counts.pipelines_awaited > 0 {
        return Some(UnmetRule::Pipelines {
            awaited: counts.pipelines_awaited,
        });
    }
    (counts.pipelines_reported == 0).then_some(UnmetRule::NoPipeline)
}

/// Whether SCM is still in the safe mode of its start, and why.
#[derive(Debug)]
pub(super) struct Startup {
    rules: Rules,
    on: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    containers: usize,
    unseen: IdSet,
    striped: usize,
    striped_unseen: IdSet,
    reason: String,
    /// The counts of the last check. `None` until this SCM has caught up with the log.
    counts: Option<ReportCounts>,
}

impl Startup {
    /// Starts in safe mode, if that is enabled.
    pub(super) fn new(rules: Rules) -> Self {
        Self {
            rules,
            on: AtomicBool::new(rules.enabled),
            state: Mutex::new(State {
                containers: 0,
                unseen: IdSet::default(),
                striped: 0,
                striped_unseen: IdSet::default(),
                reason: "SCM has not caught up with its log yet".to_owned(),
                counts: None,
            }),
        }
    }

    /// Sets the containers whose replicas must be reported.
    pub(super) fn track(&self, containers: IdSet, striped: IdSet) {
        let mut state = self.state.lock();
        state.containers = containers.len();
        state.unseen = containers;
        state.striped = striped.len();
        state.striped_unseen = striped;
    }

    pub(super) fn unseen_among(&self, containers: &[ContainerId]) -> Vec<ContainerId> {
        let state = self.state.lock();
        containers
            .iter()
            .copied()
            .filter(|id| state.unseen.contains(*id) || state.striped_unseen.contains(*id))
            .collect()
    }

    /// Records that these containers have a reported replica.
    pub(super) fn seen(&self, containers: &[ContainerId]) {
        if self.is_on() {
            let mut state = self.state.lock();
            for id in containers {
                state.unseen.remove(*id);
                state.striped_unseen.remove(*id);
            }
        }
    }

    pub(super) fn is_on(&self) -> bool {
        self.on.load(Ordering::Acquire)
    }

    /// Describes the unmet rule. Empty after safe mode has ended.
    pub(super) fn reason(&self) -> String {
        match self.is_on() {
            true => self.state.lock().reason.clone(),
            false => String::new(),
        }
    }

    /// Checks the exit rules and returns true if this call ended safe mode. Fills in the container counts of `counts`
    /// itself.
    pub(super) fn check_exit(&self, counts: ReportCounts) -> bool {
        if !self.is_on() {
            return false;
        }
        let mut state = self.state.lock();
        let counts = ReportCounts {
            containers: state.containers,
            containers_unseen: state.unseen.len(),
            striped: state.striped,
            striped_unseen: state.striped_unseen.len(),
            ..counts
        };
        state.counts = Some(counts);
        match check_exit(&self.rules, &counts) {
            Some(wait) => {
                state.reason = wait.to_string();
                false
            }
            None => {
                self.on.store(false, Ordering::Release);
                state.unseen = IdSet::default();
                state.striped_unseen = IdSet::default();
                true
            }
        }
    }

    /// Returns the counts of the last check.
    pub(super) fn counts(&self) -> Option<ReportCounts> {
        self.state.lock().counts
    }

    /// Ends safe mode regardless of the rules.
    pub(super) fn force_exit(&self) {
        self.on.store(false, Ordering::Release);
        self.track(IdSet::default(), IdSet::default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULES: Rules = Rules {
        enabled: true,
        min_datanodes: 2,
        container_share: 0.99,
    };
    const ENOUGH: ReportCounts = ReportCounts {
        datanodes: 2,
        containers: 100,
        containers_unseen: 1,
        striped: 0,
        striped_unseen: 0,
        pipelines_reported: 1,
        pipelines_awaited: 0,
        threes_reported: 0,
        threes_awaited: 0,
    };

    #[test]
    fn each_unmet_rule_is_reported() {
        assert_eq!(check_exit(&RULES, &ENOUGH), None);
        let cases = [
            (
                ReportCounts {
                    datanodes: 1,
                    ..ENOUGH
                },
                "1 of 2 datanodes",
            ),
            (
                ReportCounts {
                    containers_unseen: 2,
                    ..ENOUGH
                },
                "98 of 100 closed containers",
            ),
            (
                ReportCounts {
                    pipelines_awaited: 3,
                    ..ENOUGH
                },
                "3 open pipelines",
            ),
            (
                ReportCounts {
                    pipelines_reported: 0,
                    ..ENOUGH
                },
                "no pipeline",
            ),
        ];
        for (counts, words) in cases {
            let text = check_exit(&RULES, &counts).unwrap().to_string();
            assert!(text.contains(words), "{text}");
        }
    }

    #[test]
    fn safe_mode_ends_permanently_when_the_last_container_is_reported() {
        let mode = Startup::new(RULES);
        mode.track(
            IdSet::from_iter([ContainerId(1), ContainerId(2)]),
            IdSet::default(),
        );
        let counts = ReportCounts {
            containers: 0,
            containers_unseen: 0,
            ..ENOUGH
        };
        mode.seen(&[ContainerId(1), ContainerId(7)]);
        assert!(!mode.check_exit(counts));
        assert!(mode.reason().contains("1 of 2"), "{}", mode.reason());
        mode.seen(&[ContainerId(2)]);
        assert!(mode.check_exit(counts));
        assert!(!mode.is_on());
        assert!(!mode.check_exit(ReportCounts::default()));
        assert!(!mode.is_on() && mode.reason().is_empty());
    }

    #[test]
    fn safe_mode_can_be_disabled() {
        assert!(
            !Startup::new(Rules {
                enabled: false,
                ..RULES
            })
            .is_on()
        );
    }
}
