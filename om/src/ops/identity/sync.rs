//! SyncIdentities, and the renewal of the recorded accounts and administrators from the hosts of the OMs.

use std::collections::BTreeSet;
use std::time::Duration;

use ozone_common::caller::MISSING_TTL;
use ozone_proto::identity::host_view::Found;
use ozone_proto::identity::record_identity_request::{Fact, OfUid, OfUser};
use ozone_proto::identity::{
    Administrators, HostView, HostViewRequest, RecordIdentityRequest, SyncIdentitiesRequest,
    SyncIdentitiesResponse,
};
use ozone_proto::namespace::{Account, UserRow};
use ozone_proto::om::om_request::Body;
use ozone_proto::scm::Setting;

use super::votes;
use crate::access::admins::{ACL_KEY, Admins, LIST_KEYS, only_lists};
use crate::access::identities::{self, Person};
use crate::access::rights::Access;
use crate::error::{OmError, Result, refuse};
use crate::leader::Leader;
use crate::ops::operation::{
    LeaderOperation, Operation, Proposer, RowBound, Serve, Services, Targets, Verb,
};
use crate::ops::rights::check_access::revoke_all_guards;
use crate::replica::identities::Views;
use crate::state::limits;
use crate::state::message::internal_request;

/// Pacing: a host's user database announces no change.
const ACCOUNT_TTL: Duration = Duration::from_secs(60);
/// Deadline for SCM's settings.
const SCM_DEADLINE: Duration = Duration::from_secs(3);
/// Maximum number of users in one request.
const MAX_USERS: usize = 100;

pub(super) async fn record(fact: Fact, proposer: &dyn Proposer) -> Result<()> {
    let body = Body::RecordIdentity(RecordIdentityRequest { fact: Some(fact) });
    proposer
        .propose_without_revocation(internal_request(body))
        .await
}

/// Records that a key is in use. The request goes on without that.
pub(crate) async fn record_use(access_id: String, proposer: &dyn Proposer) {
    if let Err(error) = record(Fact::UsedKey(access_id), proposer).await {
        tracing::debug!(%error, "cannot record the use of a key: its next request retries");
    }
}

/// Whether a follower checks rights if the leader does.
///
/// Suppose that om1 restarts with ACLs on, and is elected. Until it has recorded that, om2 would serve Ann's read unchecked.
pub(crate) fn is_acl_switch_recorded(leader: &Leader) -> bool {
    !leader.records_identities() || leader.enforces_acls() == leader.state.records_acls()
}

/// Whether a follower may rely on the recorded account of `user`.
pub(crate) fn is_account_current(user: &str, leader: &Leader) -> bool {
    let age = leader.identities.age(user, leader.now());
    !leader.records_identities() || age.is_some_and(|it| it < ACCOUNT_TTL)
}

/// Describes a user as every leader would. Renews its account if that is due.
pub(crate) async fn current_person(
    user: &str,
    leader: &Leader,
    proposer: &dyn Proposer,
) -> Result<Person> {
    if !leader.records_identities() {
        return leader.person(user).await;
    }
    if let Some(person) = unless_due(user, leader).await? {
        return Ok(person);
    }
    Box::pin(async {
        let _turn = leader.identities.turn_of(user).await;
        if let Some(person) = unless_due(user, leader).await? {
            return Ok(person);
        }
        let outcome = renew_account(user, leader, proposer).await;
        let person = leader.recorded_person(user).await?;
        let is_known =
            person.account.is_some() || leader.identities.age(user, leader.now()).is_some();
        match outcome {
            // Without a majority, the record stays.
            Err(OmError::UserDatabase(_)) if is_known => leader.identities.note(user, leader.now()),
            outcome => outcome?,
        }
        Ok(person)
    })
    .await
}

/// Returns the recorded user, unless its account needs a renewal.
async fn unless_due(user: &str, leader: &Leader) -> Result<Option<Person>> {
    let age = leader.identities.age(user, leader.now());
    let Some(age) = age.filter(|it| *it < ACCOUNT_TTL) else {
        return Ok(None);
    };
    let person = leader.recorded_person(user).await?;
    // A new account counts soon.
    let users = &leader.host.users;
    let is_due = age >= MISSING_TTL
        && match user.parse() {
            Ok(uid) => match users.name_of(uid).await {
                Ok(name @ Some(_)) => name != leader.recorded_name(uid).await?,
                _ => false,
            },
            Err(_) if person.account.is_some() || person.is_role => false,
            Err(_) => matches!(users.find(user).await, Ok(Some(_))),
        };
    Ok((!is_due).then_some(person))
}

/// Returns the name of a uid, as every leader would.
pub(crate) async fn current_name(
    uid: u32,
    leader: &Leader,
    proposer: &dyn Proposer,
) -> Result<Option<String>> {
    current_person(&uid.to_string(), leader, proposer).await?;
    leader.recorded_name(uid).await
}

/// Returns the gid of a group of the hosts, as every leader would. Without one, an entry of an ACL binds by its name.
pub(crate) async fn current_group_id(group: &str, leader: &Leader) -> Result<Option<u32>> {
    if !leader.records_identities() {
        return leader.host.users.group_id(group).await;
    }
    let known = leader.identities.group(group, leader.now());
    if let Some((age, gid)) = known.filter(|(age, _)| *age < ACCOUNT_TTL) {
        // A new group counts soon.
        let is_due = gid.is_none()
            && age >= MISSING_TTL
            && matches!(leader.host.users.group_id(group).await, Ok(Some(_)));
        if !is_due {
            return Ok(gid);
        }
    }
    let agreed = Box::pin(agreed_group_id(group, leader)).await?;
    let gid = agreed.unwrap_or_else(|| known.and_then(|(_, gid)| gid));
    leader.identities.note_group(group, leader.now(), gid);
    Ok(gid)
}

/// Asks the hosts for a group. The result is that of [`votes::value`].
pub(super) async fn agreed_group_id(group: &str, leader: &Leader) -> Result<Option<Option<u32>>> {
    let request = HostViewRequest {
        groups: vec![group.to_owned()],
        ..Default::default()
    };
    let views = leader.host_views(&request, false).await;
    let gids = Vec::from_iter(views.found()?.iter().map(|it| it.gid));
    Ok(votes::value(&gids, views.voters()))
}

fn about(users: &[String]) -> HostViewRequest {
    HostViewRequest {
        users: users.to_vec(),
        ..Default::default()
    }
}

/// `command` shows the subject on a host.
pub(super) fn undecided(subject: &str, command: &str) -> OmError {
    OmError::UserDatabase(format!(
        "no majority of the managers agrees on {subject}: start all OMs, and compare `{command}` on their hosts"
    ))
}

/// Like [`current_person`], but asks the hosts now.
pub(crate) async fn renewed_person(
    user: &str,
    leader: &Leader,
    proposer: &dyn Proposer,
) -> Result<Person> {
    if !leader.records_identities() {
        return leader.person(user).await;
    }
    let _turn = leader.identities.turn_of(user).await;
    renew_account(user, leader, proposer).await?;
    leader.recorded_person(user).await
}

/// Records the account on which most hosts agree. The caller has the user's turn.
async fn renew_account(user: &str, leader: &Leader, proposer: &dyn Proposer) -> Result<()> {
    limits::check_label(user)?;
    if let Ok(uid) = user.parse() {
        renew_name(uid, leader, proposer).await?;
        leader.identities.note(user, leader.now());
        return Ok(());
    }
    let name = user.to_owned();
    let read = leader
        .read_cached(move |rows| Ok((identities::user(rows, &name)?, identities::summary(rows)?)));
    let (row, summary) = read.await?;
    let UserRow {
        account: before,
        is_role,
        ..
    } = row.unwrap_or_default();
    let account = match is_role {
        true => None,
        false => agreed_account(user, before.as_ref(), leader).await?,
    };
    if account != before {
        let matters = before.is_some() || summary.policies > 0;
        let user = user.to_owned();
        record(
            Fact::Account(OfUser {
                user,
                before,
                account,
            }),
            proposer,
        )
        .await?;
        if matters {
            leader.identities.guards_outdated.notify_one();
        }
    }
    leader.identities.note(user, leader.now());
    Ok(())
}

/// Records the name that most hosts have for a uid. The name of a lost account stays.
async fn renew_name(uid: u32, leader: &Leader, proposer: &dyn Proposer) -> Result<()> {
    let before = leader.recorded_name(uid).await?;
    let views = leader.host_views(&about(&[uid.to_string()]), false).await;
    let agreed = views.found().and_then(|found| {
        let names = Vec::from_iter(found.iter().map(|it| it.name.clone()));
        votes::value(&names, views.voters())
            .ok_or_else(|| undecided(&format!("the name of uid {uid}"), &format!("id {uid}")))
    });
    match agreed {
        Ok(Some(user)) if before.as_ref() != Some(&user) => {
            record(Fact::Name(OfUid { uid, user }), proposer).await?;
            leader.identities.guards_outdated.notify_one();
            Ok(())
        }
        Err(error) if before.is_none() => Err(error),
        _ => Ok(()),
    }
}

async fn agreed_account(
    user: &str,
    recorded: Option<&Account>,
    leader: &Leader,
) -> Result<Option<Account>> {
    let views = leader.host_views(&about(&[user.to_owned()]), false).await;
    let found = Vec::from_iter(views.found()?.iter().map(|it| it.account.as_ref()));
    // As a stranger, the user would escape the restrictions of its groups.
    if recorded.is_none() && !votes::is_decided(&found, views.majority) {
        let subject = format!("the account of '{user}'");
        return Err(undecided(&subject, &format!("id {user}")));
    }
    Ok(votes::account(&found, recorded, views.majority))
}

/// Returns the administrators.
pub(crate) async fn current_administrators(
    leader: &Leader,
    proposer: &dyn Proposer,
) -> Result<Admins> {
    renew_once(leader, proposer).await;
    leader.administrators().await
}

/// Renews the recorded switch of ACLs if the leader has started with the other value.
pub(crate) async fn settle_acl_switch(leader: &Leader, proposer: &dyn Proposer) {
    if leader.host.admins.enforces_acls != leader.state.records_acls() {
        renew_once(leader, proposer).await;
    }
}

/// The OMs may have restarted with other settings, so each tenure first renews the record.
async fn renew_once(leader: &Leader, proposer: &dyn Proposer) {
    let first = &leader.identities.first_renewal;
    if !first.initialized() && leader.records_identities() {
        let renew = || async {
            if let Err(error) = renew_administrators(leader, proposer, false).await {
                tracing::debug!(%error, "cannot renew the administrators: the recorded ones stay");
            }
        };
        Box::pin(first.get_or_init(renew)).await;
    }
}

/// Records the administrators of most OMs, and the switch of ACLs. While SCM is away, its last known settings count.
/// With `wants_all`, it waits for slow OMs too.
pub(crate) async fn renew_administrators(
    leader: &Leader,
    proposer: &dyn Proposer,
    wants_all: bool,
) -> Result<()> {
    if !leader.records_identities() {
        return Ok(());
    }
    let _turn = leader.identities.renewal.lock().await;
    let cluster = cluster_lists(leader).await.ok();
    let views = leader.host_views(&about(&[]), wants_all).await;
    if record_administrators(cluster, &views, leader, proposer).await? {
        leader.identities.guards_outdated.notify_one();
    }
    Ok(())
}

async fn cluster_lists(leader: &Leader) -> Result<Vec<Setting>> {
    if leader.host.admins.cluster.is_none() {
        return Ok(Vec::new());
    }
    let settings = tokio::select! {
        biased;
        settings = leader.blocks.cluster_settings() => settings?,
        () = leader.clock.sleep(SCM_DEADLINE) => None,
    };
    let settings = settings
        .ok_or_else(|| OmError::Scm("SCM has not sent the cluster's settings".to_owned()))?;
    Ok(only_lists(settings.values))
}

fn admins_of(view: &HostView, cluster: &[Setting]) -> Admins {
    Admins::of_host(&view.overrides, cluster, &view.process_user)
}

/// Returns whether recorded administrators were replaced by others, or ACLs went on or off.
async fn record_administrators(
    cluster: Option<Vec<Setting>>,
    views: &Views,
    leader: &Leader,
    proposer: &dyn Proposer,
) -> Result<bool> {
    if views.answers.len() < views.majority {
        return Err(OmError::NotLeader { leader: None });
    }
    let before = leader
        .read_cached(|rows| identities::summary(rows))
        .await?
        .administrators;
    let last_known = || {
        before
            .as_ref()
            .map(|it| it.cluster.clone())
            .or_else(|| leader.host.admins.cluster.clone())
    };
    let cluster = cluster.or_else(last_known).unwrap_or_default();
    let recorded = Admins(
        before
            .as_ref()
            .map(|it| it.lists.clone())
            .unwrap_or_default(),
    );
    let all = Vec::from_iter(
        views
            .answers
            .iter()
            .map(|(_, view)| admins_of(view, &cluster)),
    );
    let lists = votes::administrators(&all, &recorded, views.majority);
    let are_others = before.is_some() && lists != recorded.0;
    let switches = Vec::from_iter(views.answers.iter().map(|(_, it)| it.enforces_acls));
    let was_recorded = before.as_ref().is_some_and(|it| it.enforces_acls);
    let after = Administrators {
        lists,
        cluster,
        enforces_acls: votes::any(&switches, was_recorded, views.voters()),
    };
    let enforced = leader.enforces_acls();
    if before.as_ref() != Some(&after) {
        record(Fact::Administrators(after), proposer).await?;
    }
    Ok(are_others || enforced != leader.enforces_acls())
}

impl Operation for SyncIdentitiesRequest {
    type Reply = SyncIdentitiesResponse;
    const VERB: Verb = Verb {
        services: Services::Recon,
        ..Verb::leader(Access::Admin, RowBound::Limited)
    };

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl LeaderOperation for SyncIdentitiesRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        if self.users.len() > MAX_USERS {
            return Err(refuse::invalid(format!(
                "name at most {MAX_USERS} users at once"
            )));
        }
        self.users
            .iter()
            .try_for_each(|it| limits::check_label(it))?;
        let leader: &Leader = ctx.leader;
        let turn = leader.identities.renewal.lock().await;
        let cluster = Box::pin(cluster_lists(leader)).await?;
        let views = Box::pin(leader.host_views(&about(&self.users), true)).await;
        let mut differences = differences(&self.users, &cluster, &views);
        let is_recorded = leader.records_identities();
        if is_recorded {
            if leader.host.admins.cluster.is_some() {
                differences.extend(overrides(&cluster, &views));
            }
            Box::pin(record_administrators(
                Some(cluster),
                &views,
                leader,
                ctx.proposer,
            ))
            .await?;
            drop(turn);
            for user in &self.users {
                match Box::pin(renewed_person(user, leader, ctx.proposer)).await {
                    Err(OmError::UserDatabase(why)) => {
                        differences.push(format!("user {user} was not renewed: {why}"))
                    }
                    renewed => drop(renewed?),
                }
            }
            // Also if nothing was new: an earlier renewal may not have reached the mounts yet.
            revoke_all_guards(leader).await;
        }
        Ok(SyncIdentitiesResponse {
            differences,
            is_recorded,
            recent_users: match self.users.is_empty() {
                true => leader.host.users.recent(),
                false => Vec::new(),
            },
        })
    }
}

/// Returns one sentence for each list that a host replaces by its own.
fn overrides(cluster: &[Setting], views: &Views) -> Vec<String> {
    let mut lines = Vec::new();
    for (om, view) in &views.answers {
        for Setting { key, value } in view.overrides.iter().filter(|it| !cluster.contains(it)) {
            lines.push(format!(
                "the host of {om} overrides {key} with [{value}], and ignores the cluster's value: see `ozone config diff`"
            ));
        }
    }
    lines
}

fn differences(users: &[String], cluster: &[Setting], views: &Views) -> Vec<String> {
    let silent = views.silent.iter();
    let mut lines = Vec::from_iter(
        silent.map(|om| format!("{om} has not answered, so its host was not compared")),
    );
    let difference = |subject: &str, answer: &dyn Fn(&HostView) -> String| {
        let answers = views
            .answers
            .iter()
            .map(|(om, view)| (om.as_str(), answer(view)));
        votes::difference(subject, answers.collect())
    };
    if let Some(line) = difference(ACL_KEY, &|view| view.enforces_acls.to_string()) {
        lines.push(format!(
            "{line}. In a finalized cluster, ACLs are on until all OMs have false"
        ));
    }
    let mut compare = |subject: &str, answer: &dyn Fn(&HostView) -> String| {
        lines.extend(difference(subject, answer));
    };
    for key in LIST_KEYS {
        compare(key, &|view| {
            let admins = admins_of(view, cluster);
            format!(
                "[{}]",
                Vec::from_iter(BTreeSet::from_iter(admins.names(key))).join(", ")
            )
        });
    }
    for (at, user) in users.iter().enumerate() {
        compare(&format!("user {user}"), &|view| match view.found.get(at) {
            Some(Found {
                name: Some(name), ..
            }) => name.clone(),
            Some(Found {
                account: Some(it), ..
            }) => {
                let groups = it
                    .groups
                    .iter()
                    .map(|it| format!("{} ({})", it.name, it.gid));
                format!("uid {} in [{}]", it.uid, Vec::from_iter(groups).join(", "))
            }
            Some(found) if !found.failure.is_empty() => "a failed lookup".to_owned(),
            _ => "no account".to_owned(),
        });
    }
    lines
}
