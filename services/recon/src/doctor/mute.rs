//! Changes the list of rules whose notices are muted. It is a setting of the cluster, which SCM's report carries.

use std::collections::BTreeSet;
use std::time::Duration;

use ozone_proto::scm::{ChangeSettingsRequest, GetSettingsRequest, Setting};
use tonic::Status;

use super::{Diagnosis, Severity, rule_names};
use crate::cluster::{MUTED_KEY, Observation, Probe, muted_rules};

/// Deadline of a change.
const DEADLINE: Duration = Duration::from_secs(10);

/// Returns why muting `rule` would not do as the caller expects.
fn obstacle(seen: &Observation, rule: &str) -> Option<String> {
    if !rule_names().any(|it| it == rule) {
        return Some(
            "the doctor has no such rule: use a name that `ozone doctor` prints in brackets"
                .to_owned(),
        );
    }
    let diagnosis = Diagnosis::of(seen);
    let all = diagnosis.findings.iter().chain(&diagnosis.muted);
    let mildest = all
        .filter(|it| it.rule == rule)
        .min_by_key(|it| it.severity)?;
    (mildest.severity > Severity::Notice).then(|| {
        format!(
            "only notices can be muted, and {rule} needs attention: {}",
            mildest.command
        )
    })
}

/// Mutes or unmutes the notices of `rule`, and returns all muted rules. `user` is that of the console, or empty.
pub async fn set_muted(
    probe: &Probe,
    seen: &Observation,
    rule: &str,
    is_muted: bool,
    user: &str,
) -> Result<BTreeSet<String>, Status> {
    // A rule of another release can still be unmuted.
    let may_unmute = seen.scms.muted_rules.contains(rule) || rule_names().any(|it| it == rule);
    if (is_muted || !may_unmute)
        && let Some(reason) = obstacle(seen, rule)
    {
        return Err(Status::invalid_argument(reason));
    }
    let mut scm = probe.scm_leader(seen)?;
    let change = async {
        let settings = scm.get_settings(GetSettingsRequest {}).await?.into_inner();
        let mut rules = muted_rules(Some(&settings), "");
        rules.retain(|it| it != rule);
        rules.extend(is_muted.then(|| rule.to_owned()));
        let mut request = ChangeSettingsRequest {
            revision: settings.revision,
            user: user.to_owned(),
            ..ChangeSettingsRequest::default()
        };
        let key = MUTED_KEY.to_owned();
        if rules.is_empty() {
            request.unset.push(key);
        } else {
            let value = Vec::from_iter(rules.clone()).join(",");
            request.set.push(Setting { key, value });
        }
        scm.change_settings(request).await?;
        Ok::<_, Status>(rules)
    };
    let changed = tokio::time::timeout(DEADLINE, change).await;
    let changed = changed
        .map_err(|_| Status::unavailable("SCM does not answer: `ozone doctor` tells why"))?;
    changed.map_err(|status| {
        let reason = status.message();
        Status::new(
            status.code(),
            format!("cannot change {MUTED_KEY}: {reason}"),
        )
    })
}
