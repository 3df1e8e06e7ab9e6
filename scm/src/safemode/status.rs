//! The exit rules as of their last check, with Apache Ozone's names, order and wording.

use ozone_proto::scm::SafeModeRule;

use super::{ENTERED, ReportCounts, SafeMode};
use crate::config::settings::Rules;

fn rule(name: &str, validated: bool, text: String) -> SafeModeRule {
    SafeModeRule {
        name: name.to_owned(),
        validated,
        text,
    }
}

fn container_rule(
    name: &str,
    kind: &str,
    (seen, all): (usize, usize),
    cutoff: f64,
) -> SafeModeRule {
    let share = match all {
        0 => 1.0,
        _ => seen as f64 / all as f64,
    };
    let text = format!(
        "{:.2}% of [{kind}] Containers({seen} / {all}) with at least N reported replica (={share:.2}) >= \
         safeModeCutoff (={cutoff:.2})",
        share * 100.0
    );
    rule(name, share >= cutoff, text)
}

/// Ozone's rules count only pipelines of three. The rule for the others is listed only while it is not met.
fn describe(rules: &Rules, checked: Option<ReportCounts>) -> Vec<SafeModeRule> {
    let (counts, is_ready) = (checked.unwrap_or_default(), checked.is_some());
    let (datanodes, required, cutoff) =
        (counts.datanodes, rules.min_datanodes, rules.container_share);
    let seen = counts.containers.saturating_sub(counts.containers_unseen);
    let threes = counts.threes_reported;
    // One reported pipeline of either size is enough.
    let needed = usize::from(counts.pipelines_reported == threes);
    let expected = threes + counts.threes_awaited;
    let mut all = vec![
        rule(
            "DataNodeSafeModeRule",
            datanodes >= required,
            format!("registered datanodes (={datanodes}) >= required datanodes (={required})"),
        ),
        container_rule(
            "RatisContainerSafeModeRule",
            "RATIS",
            (seen, counts.containers),
            cutoff,
        ),
        rule(
            "HealthyPipelineSafeModeRule",
            threes >= needed,
            format!(
                "healthy Ratis/THREE pipelines (={threes}) >= healthyPipelineThresholdCount (={needed})"
            ),
        ),
        rule(
            "StateMachineReadyRule",
            is_ready,
            format!("Refreshed SCM State Machine after leader ready: {is_ready}"),
        ),
        rule(
            "OneReplicaPipelineSafeModeRule",
            threes >= expected,
            format!(
                "reported Ratis/THREE pipelines with at least one datanode (={threes}) >= threshold (={expected})"
            ),
        ),
        container_rule(
            "ECContainerSafeModeRule",
            "EC",
            (
                counts.striped.saturating_sub(counts.striped_unseen),
                counts.striped,
            ),
            cutoff,
        ),
    ];
    let ones = counts.pipelines_awaited - counts.threes_awaited;
    if ones > 0 {
        let text = format!("open Ratis/ONE pipelines that await their first report (={ones})");
        all.push(rule("SingleNodePipelineSafeModeRule", false, text));
    }
    all
}

impl SafeMode {
    pub(crate) fn rules(&self) -> Vec<SafeModeRule> {
        let mut rules = describe(&self.settings.safemode, self.startup.counts());
        if self.store.model().safe_mode().entered {
            rules.push(rule("AdministratorSafeModeRule", false, ENTERED.to_owned()));
        }
        rules
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::safemode::startup::check_exit;

    #[test]
    fn all_rules_are_validated_exactly_if_safe_mode_ends() {
        let rules = Rules {
            enabled: true,
            min_datanodes: 1,
            container_share: 0.99,
        };
        for bits in 0..128 {
            let bit = |n: usize| (bits >> n) & 1;
            let counts = ReportCounts {
                datanodes: bit(0),
                containers: 1,
                containers_unseen: bit(1),
                striped: 1,
                striped_unseen: bit(6),
                pipelines_reported: bit(2) + bit(3),
                pipelines_awaited: bit(4) + bit(5),
                threes_reported: bit(3),
                threes_awaited: bit(5),
            };
            let is_validated = describe(&rules, Some(counts))
                .iter()
                .all(|rule| rule.validated);
            assert_eq!(
                is_validated,
                check_exit(&rules, &counts).is_none(),
                "{counts:?}"
            );
        }
    }
}
