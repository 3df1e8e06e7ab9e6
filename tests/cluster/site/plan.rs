//! The lists of steps, of expected failures and of budgets.

use std::collections::HashMap;
use std::fs;

use crate::cost::Work;
use crate::site::REPOSITORY;

/// The steps that stop servers.
const FAULTS: [&str; 2] = ["organisation", "zone_loss"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Passed,
    ExpectedFailure,
    Failed,
    UnexpectedPass,
}

impl Verdict {
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::ExpectedFailure => "expected failure",
            Self::Failed => "FAILED",
            Self::UnexpectedPass => "UNEXPECTED PASS",
        }
    }
}

pub(crate) struct Plan {
    steps: Vec<String>,
    /// For each step that is expected to fail, a part of its output.
    symptoms: HashMap<String, String>,
}

/// The most OM requests and KiB of each step that runs programs without a fault.
pub(crate) struct Budgets(HashMap<String, [u64; 2]>);

fn read(name: &str) -> String {
    fs::read_to_string(format!("{REPOSITORY}/tests/site/{name}")).unwrap()
}

fn is_entry(line: &&str) -> bool {
    !line.is_empty() && !line.starts_with('#')
}

impl Budgets {
    pub(crate) fn read() -> Self {
        let (budgets, plan) = (Self::parse(&read("budgets.txt")), Plan::read());
        for step in budgets.0.keys() {
            assert!(plan.steps.contains(step), "{step} is no step");
        }
        budgets
    }

    fn parse(text: &str) -> Self {
        let budget = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
            [step, requests, kib] => (
                step.to_owned(),
                [requests, kib].map(|it| it.parse().unwrap()),
            ),
            _ => panic!("expected a step, its requests and its KiB: {line}"),
        };
        Self(text.lines().filter(is_entry).map(budget).collect())
    }

    /// Only a step with a fault may reset a cache.
    pub(crate) fn check(&self, step: &str, work: &Work) -> Result<(), String> {
        match self.0.get(step) {
            _ if work.resets > 0 && !FAULTS.contains(&step) => {
                Err("a mount had to reset its cache".to_owned())
            }
            Some([requests, kib]) if work.requests > *requests || work.kib > *kib => Err(format!(
                "tests/site/budgets.txt allows {requests} requests and {kib} KiB"
            )),
            _ => Ok(()),
        }
    }
}

impl Plan {
    pub(crate) fn read() -> Self {
        Self::parse(&read("steps.txt"), &read("expected-failures.txt"))
    }

    fn parse(steps: &str, failures: &str) -> Self {
        let steps = steps.lines().filter(is_entry);
        let steps = Vec::from_iter(steps.flat_map(str::split_whitespace).map(str::to_owned));
        let symptoms = failures.lines().filter(is_entry).map(|line| {
            let (step, symptom) = line.trim().split_once(' ').expect("a step and a symptom");
            assert!(steps.iter().any(|it| it == step), "{step} is no step");
            (step.to_owned(), symptom.trim().to_owned())
        });
        let symptoms = symptoms.collect();
        Self { steps, symptoms }
    }

    /// Returns the named steps in the order of the list, or all if there is no name. `git` names `git:fso` and `git:obs`.
    pub(crate) fn select(&self, names: &str) -> Result<Vec<&str>, String> {
        let names = Vec::from_iter(names.split_whitespace());
        let fits = |step: &str, name: &str| step == name || step.starts_with(&format!("{name}:"));
        let steps = || self.steps.iter().map(String::as_str);
        if let Some(name) = names.iter().find(|name| !steps().any(|it| fits(it, name))) {
            return Err(format!("{name} is no step: see tests/site/steps.txt"));
        }
        let is_named = |step: &&str| names.is_empty() || names.iter().any(|it| fits(step, it));
        Ok(steps().filter(is_named).collect())
    }

    pub(crate) fn judge(&self, step: &str, outcome: &Result<(), String>) -> Verdict {
        match (outcome, self.symptoms.get(step)) {
            (Ok(()), None) => Verdict::Passed,
            (Ok(()), Some(_)) => Verdict::UnexpectedPass,
            (Err(output), Some(symptom)) if output.contains(symptom) => Verdict::ExpectedFailure,
            (Err(_), _) => Verdict::Failed,
        }
    }
}

#[test]
fn a_listed_step_must_fail_with_its_symptom() {
    let plan = Plan::parse("git:fso git:obs", "# A reason.\ngit:obs  misses files\n");
    let judge = |step, output: &str| plan.judge(step, &Err(output.to_owned()));
    assert_eq!(
        judge("git:obs", "it misses files"),
        Verdict::ExpectedFailure
    );
    assert_eq!(judge("git:obs", "not found"), Verdict::Failed);
    assert_eq!(judge("git:fso", "it misses files"), Verdict::Failed);
    assert_eq!(plan.judge("git:obs", &Ok(())), Verdict::UnexpectedPass);
}

#[test]
fn a_step_must_keep_its_budget_and_only_a_fault_may_reset_a_cache() {
    let budgets = Budgets::parse("git:fso 10 20");
    let fits = |step, (requests, kib, resets)| {
        let mut work = Work::default();
        (work.requests, work.kib, work.resets) = (requests, kib, resets);
        budgets.check(step, &work).is_ok()
    };
    assert!(fits("git:fso", (10, 20, 0)) && fits("zone_loss", (11, 21, 1)));
    for work in [(11, 0, 0), (0, 21, 0), (0, 0, 1)] {
        assert!(!fits("git:fso", work));
    }
    assert!(!fits("doctor", (0, 0, 1)));
    assert!(!Budgets::read().0.is_empty());
}

#[test]
fn a_name_selects_its_variants_and_a_mistyped_one_is_refused() {
    let plan = Plan::parse("git:fso git:obs\ngit_lfs", "");
    assert_eq!(plan.select("git").unwrap(), ["git:fso", "git:obs"]);
    assert_eq!(plan.select("").unwrap().len(), 3);
    assert!(plan.select("git gti").is_err());
}
