//! Checks the lease protocol between mounts and the OM in every interleaving: see docs/design/caching.md.

// A broken invariant of the model is a failed check.
#![allow(clippy::expect_used)]

mod checker;
mod delegations;
#[cfg(test)]
mod long;
mod mount;
mod om;
mod rules;
mod scenarios;
mod spec;
mod world;

use std::process::ExitCode;
use std::time::Instant;

use checker::{Model, SearchResult};
use rules::{Rule, Rules};
use scenarios::Scenario;

const USAGE: &str =
    "lease-model [--without RULE]... [--entry-lock] [--scenario NAME] [--states MAX] [--matrix]";

struct Options {
    rules: Rules,
    entry_lock: bool,
    scenario: Option<String>,
    states: usize,
    matrix: bool,
}

fn options() -> Result<Options, String> {
    let mut options = Options {
        rules: Rules::ALL,
        entry_lock: false,
        scenario: None,
        states: 2_000_000,
        matrix: false,
    };
    let mut words = std::env::args().skip(1);
    while let Some(word) = words.next() {
        let mut value = || words.next().ok_or(format!("{word} needs a value"));
        match word.as_str() {
            "--entry-lock" => options.entry_lock = true,
            "--matrix" => options.matrix = true,
            "--scenario" => options.scenario = Some(value()?),
            "--states" => {
                options.states = value()?
                    .parse()
                    .map_err(|error| format!("--states: {error}"))?
            }
            "--without" => {
                let name = value()?;
                let rule = Rule::named(&name).ok_or_else(|| {
                    let known = Vec::from_iter(Rule::all().map(Rule::name)).join(", ");
                    format!("unknown rule {name}; valid rules: {known}")
                })?;
                options.rules = options.rules.without(rule);
            }
            _ => return Err(USAGE.to_owned()),
        }
    }
    Ok(options)
}

fn main() -> ExitCode {
    let options = match options() {
        Ok(options) => options,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::from(2);
        }
    };
    let (mut leases, mut delegations) = (scenarios::all(), delegations::scenarios::all());
    for scenario in &mut leases {
        scenario.config.entry_lock = options.entry_lock;
    }
    if let Some(name) = &options.scenario {
        leases.retain(|scenario| scenario.name == name);
        delegations.retain(|scenario| scenario.name == name);
        if leases.is_empty() && delegations.is_empty() {
            eprintln!("unknown scenario {name}; a run with --states 1 lists all");
            return ExitCode::from(2);
        }
    }
    let good = if options.matrix {
        matrix(&delegations, options.states) & matrix(&leases, options.states)
    } else {
        check(&delegations, &options) & check(&leases, &options)
    };
    if good {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Checks every scenario. Returns false if any has a fault.
fn check<M: Model>(scenarios: &[Scenario<M>], options: &Options) -> bool {
    let mut good = true;
    for scenario in scenarios {
        let config = &scenario.config.with_rules(options.rules);
        let started = Instant::now();
        let found = checker::check(config, options.states);
        let verdict = match (&found.fault, found.truncated) {
            (Some(_), _) => "FAULT",
            (None, true) => "no fault so far",
            (None, false) => "holds",
        };
        let (name, about, seconds) = (
            scenario.name,
            scenario.about,
            started.elapsed().as_secs_f32(),
        );
        println!(
            "{name:10} {verdict}: {} states, {} steps deep, {seconds:.1} s ({about})",
            found.states, found.depth
        );
        good &= found.fault.is_none();
        print_trace(config, &found);
    }
    good
}

/// Disables each rule in turn. Returns false if all scenarios pass without some rule.
fn matrix<M: Model>(scenarios: &[Scenario<M>], states: usize) -> bool {
    let mut good = true;
    for &rule in M::RULES {
        let rules = Rules::ALL.without(rule);
        // Most faults have short traces.
        let limits = [1_000, 5_000, 20_000, states].map(|limit| limit.min(states));
        let fault = limits.into_iter().find_map(|limit| {
            scenarios.iter().find_map(|scenario| {
                let found = checker::check(&scenario.config.with_rules(rules), limit);
                let (fault, trace) = found.fault?;
                Some(format!(
                    "{}: {fault:?} after {} steps",
                    scenario.name,
                    trace.len()
                ))
            })
        });
        good &= fault.is_some();
        println!(
            "without {:18} {}",
            rule.name(),
            fault.unwrap_or("NO FAULT".to_owned())
        );
    }
    good
}

/// Prints the trace of the fault, if there is one.
fn print_trace<M: Model>(model: &M, found: &SearchResult<M>) {
    let Some((fault, trace)) = &found.fault else {
        return;
    };
    for (step, text) in model.describe(trace).iter().enumerate() {
        println!("  {:2}. {text}", step + 1);
    }
    println!("  {fault:?}");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::Config;

    fn config_of(name: &str) -> Config {
        let found = scenarios::all()
            .into_iter()
            .find(|scenario| scenario.name == name);
        found.expect("a scenario of this name").config
    }

    #[test]
    fn the_protocol_has_no_fault_in_the_first_states_of_any_scenario() {
        let options = Options {
            rules: Rules::ALL,
            entry_lock: false,
            scenario: None,
            states: 60_000,
            matrix: false,
        };
        assert!(check(&scenarios::all(), &options));
        let options = Options {
            states: 10_000,
            ..options
        };
        assert!(check(&delegations::scenarios::all(), &options));
    }

    #[test]
    fn waiting_for_the_directory_lock_without_a_deadline_is_a_deadlock() {
        let config = Config {
            rules: Rules::ALL.without(Rule::Fence),
            entry_lock: true,
            ..config_of("busy")
        };
        assert!(matches!(
            checker::check(&config, 60_000).fault,
            Some((world::Fault::Deadlock, _))
        ));
    }
}
