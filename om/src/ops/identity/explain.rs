//! ExplainAccess: tells why a user may or may not do something.

use ozone_proto::identity::explain_access_response::Verdict;
use ozone_proto::identity::{ExplainAccessRequest, ExplainAccessResponse};
use ozone_proto::namespace::KeyRef;
use ozone_proto::om::Status;

use super::sync::{current_administrators, current_person};
use crate::access::disabled;
use crate::access::rights::Access;
use crate::error::{Result, refuse};
use crate::ops::credentials::s3_secret::{check_id, find, is_key_of, not_found};
use crate::ops::operation::{LeaderOperation, Operation, Rights, RowBound, Serve, Targets, Verb};
use crate::state::limits;
use crate::state::principal::Principal;
use crate::state::target::Target;

/// Maximum number of actions in one request.
const MAX_ACTIONS: usize = 20;
/// Maximum number of verdicts about entries.
const MAX_VERDICTS: usize = 1000;

/// Returns the volume, the bucket or the key that `entry` names in `parent`.
fn inside(parent: &KeyRef, entry: &str) -> KeyRef {
    let mut at = parent.clone();
    match (&*parent.volume, &*parent.bucket) {
        ("", _) => at.volume.push_str(entry),
        (_, "") => at.bucket.push_str(entry),
        _ => at.key.push_str(entry),
    }
    at
}

impl Operation for ExplainAccessRequest {
    type Reply = ExplainAccessResponse;
    const VERB: Verb = Verb::leader(Access::ByMessage, RowBound::Limited);

    fn rights(&self) -> Rights<'_> {
        Rights {
            // A caller that can make a key of the user could also try.
            access: Access::SecretOwner(&self.user),
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Identity("user", &self.user));
    }
}

impl LeaderOperation for ExplainAccessRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        check_id(&self.user)?;
        self.actions
            .iter()
            .try_for_each(|it| limits::check_label(it))?;
        let Some(target) = self
            .target
            .clone()
            .filter(|_| self.actions.len() <= MAX_ACTIONS)
        else {
            return Err(refuse::invalid(format!(
                "name a bucket, and at most {MAX_ACTIONS} actions"
            )));
        };
        if self.entries.len() * self.actions.len().max(1) > MAX_VERDICTS {
            return Err(refuse::invalid(format!(
                "ask for at most {MAX_VERDICTS} verdicts at once"
            )));
        }
        let targets = match self.entries.is_empty() {
            true => vec![target],
            false => Vec::from_iter(self.entries.iter().map(|it| inside(&target, it))),
        };
        let leader = ctx.leader;
        let person = Box::pin(current_person(&self.user, leader, ctx.proposer)).await?;
        let admins = Box::pin(current_administrators(leader, ctx.proposer)).await?;
        let standing = admins.standing_of(&person, leader.enforces_acls());
        let mut principal = Principal::of_person(&person, standing, leader.clock.wall_ns());
        // A caller that asks about itself gets the answer for its own connection.
        if let Some(caller) = ctx
            .principal
            .as_ref()
            .filter(|it| it.identity.user == self.user)
        {
            (principal.identity.address, principal.facts) =
                (caller.identity.address, caller.facts.clone());
            principal.session_policy.clone_from(&caller.session_policy);
        }
        let request = self.clone();
        let explain = leader.read(move |store| {
            let rows = store.view();
            if !request.access_id.is_empty() {
                let id = &request.access_id;
                let key = find(&rows, id)?.filter(|it| is_key_of(id, it, &request.user));
                principal.session_policy = key.ok_or_else(|| not_found(id))?.policy;
            }
            let mut verdicts = Vec::new();
            let each = |target| request.actions.iter().map(move |it| (target, it.clone()));
            for (target, action) in targets.iter().flat_map(each) {
                let outcome = disabled::check(&rows, &request.user)
                    .and_then(|()| person.check(standing))
                    .and_then(|()| principal.explain(&action, target, &rows));
                let (allowed, reason) = match outcome {
                    Ok(ground) => (true, ground),
                    Err(error)
                        if matches!(
                            error.status(),
                            Status::PermissionDenied | Status::ReadOnly
                        ) =>
                    {
                        (false, error.message())
                    }
                    Err(error) => return Err(error),
                };
                verdicts.push(Verdict {
                    action,
                    allowed,
                    reason,
                });
            }
            Ok(ExplainAccessResponse {
                verdicts,
                groups: person.groups,
                policies: person
                    .attached
                    .policies
                    .into_iter()
                    .map(|it| it.name)
                    .collect(),
            })
        });
        explain.await
    }
}
