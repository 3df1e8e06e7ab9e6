//! Real programs on a cluster that is installed by the manual, with its default settings (docs/design/testing.md).
//!
//! The steps are scripts in `tests/site/`. This program provides the hosts, and judges and measures the steps.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod cost;
mod long;
mod plan;
mod site;

use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{env, io};

use ozone_tests::cluster::binary;

use crate::cost::Cost;
use crate::plan::{Budgets, Plan, Verdict};
use crate::site::Site;

const BUDGET: Duration = Duration::from_mins(20);
/// These end each run.
pub(crate) const CHECKS: &str = "settings fsck doctor";

#[test]
#[ignore = "needs further programs: make site-test"]
fn real_programs_work_on_an_installed_site() {
    let began = Instant::now();
    let setting = |name| env::var(name).ok().filter(|value| !value.is_empty());
    let steps = setting("STEPS").map_or_else(String::new, |it| format!("{it} {CHECKS}"));
    Plan::read().select(&steps).unwrap();
    let cache = setting("XDG_CACHE_HOME").map(PathBuf::from);
    let cache = cache.unwrap_or_else(|| env::home_dir().unwrap().join(".cache"));
    let program = setting("BINARY").map_or_else(binary, PathBuf::from);

    let mut site = Site::install(&program, Some(cache.join("ozone-tools")));
    let mut failed = run(&mut site, &steps, Some(&Budgets::read()));
    let (took, budget) = (began.elapsed().as_secs(), BUDGET.as_secs());
    println!("site-test: {took} s, of a budget of {budget} s on two cores");
    if setting("KEEP_SITE").is_some() {
        println!("{}", site.shell_hint());
        println!("Enter the names of further steps. Ctrl-D ends the site.");
        for line in io::stdin().lines().map(Result::unwrap) {
            match Plan::read().select(&line) {
                Ok(_) if line.trim().is_empty() => {}
                Ok(_) => failed.extend(run(&mut site, &line, Some(&Budgets::read()))),
                Err(error) => println!("{error}"),
            }
        }
    }
    assert_eq!(failed, [""; 0], "these steps have failed");
}

/// Runs the named steps, prints their costs, and returns those with a wrong result or beyond their budget.
pub(crate) fn run(site: &mut Site, names: &str, budgets: Option<&Budgets>) -> Vec<String> {
    let plan = Plan::read();
    let mut table = format!("{:24}{:20}{}", "step", "result", Cost::HEADER);
    let mut failed = Vec::new();
    for step in plan.select(names).unwrap() {
        let before = Cost::read(site);
        let outcome = site.run(step);
        let cost = Cost::read(site).since(&before);
        let outcome = outcome.and_then(|()| budgets.map_or(Ok(()), |it| it.check(step, &cost)));
        let verdict = plan.judge(step, &outcome);
        let row = format!("{step:24}{:20}{cost}", verdict.label());
        println!("{row}");
        table = format!("{table}\n{row}");
        if matches!(verdict, Verdict::Failed | Verdict::UnexpectedPass) {
            let remedy = || "remove it from tests/site/expected-failures.txt".to_owned();
            println!("{}", outcome.err().unwrap_or_else(remedy));
            failed.push(step.to_owned());
        }
    }
    println!("\n{table}\n");
    failed
}
