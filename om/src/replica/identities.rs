//! The users and the administrators: by the rows, and by the hosts of the OMs (docs/design/security.md).

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use ozone_om_schema::AccountKey;
use ozone_proto::identity::host_view::Found;
use ozone_proto::identity::{HostView, HostViewRequest};
use ozone_proto::om::ozone_manager_peer_service_client::OzoneManagerPeerServiceClient;
use ozone_raft::{Member, MemberRole};

use crate::access::admins::{AdminConfig, Admins};
use crate::access::identities::{self, Person};
use crate::access::users::Users;
use crate::error::{OmError, Result};
use crate::replica::Replica;
use crate::store::layout_version::Feature;
use crate::tables;

/// Deadline: an OM that has not answered by then has no vote.
const VIEW_DEADLINE: Duration = Duration::from_secs(3);

/// The configuration and the user database of this OM's host.
pub struct Host {
    pub admins: AdminConfig,
    pub users: Users,
}

impl Host {
    /// Asks the user database, and not its cache.
    pub(crate) async fn view(&self, request: &HostViewRequest) -> HostView {
        let users = request.users.iter().map(|it| (it, false));
        let mut found = Vec::new();
        for (name, is_group) in users.chain(request.groups.iter().map(|it| (it, true))) {
            self.users.forget(name);
            let answer = self.find(name, is_group).await;
            found.push(answer.unwrap_or_else(|error| Found {
                failure: error.message(),
                ..Found::default()
            }));
        }
        HostView {
            found,
            overrides: self.admins.overrides.clone(),
            process_user: self.admins.process_user.clone(),
            enforces_acls: self.admins.enforces_acls,
        }
    }

    async fn find(&self, name: &str, is_group: bool) -> Result<Found> {
        let mut found = Found::default();
        match name.parse() {
            _ if is_group => found.gid = self.users.group_id(name).await?,
            Ok(uid) => found.name = self.users.name_of(uid).await?,
            Err(_) => found.account = self.users.find(name).await?,
        }
        Ok(found)
    }
}

/// The answers of the voting OMs, by node id.
pub(crate) struct Views {
    pub(crate) answers: Vec<(String, HostView)>,
    /// The OMs whose answer is missing.
    pub(crate) silent: Vec<String>,
    pub(crate) majority: usize,
}

impl Views {
    /// Returns the answers about the only name of the request. Fails unless a majority of the hosts has given one.
    pub(crate) fn found(&self) -> Result<Vec<&Found>> {
        let answers = self.answers.iter().flat_map(|(_, view)| &view.found);
        let (found, failed): (Vec<_>, Vec<_>) = answers.partition(|it| it.failure.is_empty());
        match failed.first() {
            _ if found.len() >= self.majority => Ok(found),
            Some(failed) => Err(OmError::UserDatabase(failed.failure.clone())),
            None => Err(OmError::NotLeader { leader: None }),
        }
    }

    pub(crate) fn voters(&self) -> usize {
        self.answers.len() + self.silent.len()
    }
}

impl Replica {
    /// Whether the rows decide about accounts and administrators. Until an upgrade is finalized, the leader's host does.
    pub(crate) fn records_identities(&self) -> bool {
        self.common_layout().has(Feature::Identities)
    }

    /// Whether ACLs bind users: by this OM's own setting, or by the recorded one of another OM.
    pub(crate) fn enforces_acls(&self) -> bool {
        self.host.admins.enforces_acls || self.state.records_acls()
    }

    pub(crate) async fn administrators(&self) -> Result<Admins> {
        let row = self.read_cached(|rows| identities::summary(rows)).await?;
        let recorded = row.administrators.map(|it| Admins(it.lists));
        Ok(recorded.unwrap_or_else(|| self.host.admins.at_start()))
    }

    /// Describes a user by the rows alone.
    pub(crate) async fn recorded_person(&self, user: &str) -> Result<Person> {
        let user = user.to_owned();
        self.read_cached(move |rows| Person::read(rows, &user, None))
            .await
    }

    /// Returns the last name on which the OMs have agreed for a uid.
    pub(crate) async fn recorded_name(&self, uid: u32) -> Result<Option<String>> {
        self.read_cached(move |rows| tables::ACCOUNT.get(rows, &AccountKey::new(uid)))
            .await
    }

    /// Describes a user whose account may not be recorded yet. This host's user database then stands in.
    pub(crate) async fn person(&self, user: &str) -> Result<Person> {
        let person = self.recorded_person(user).await?;
        if person.account.is_some() || person.has_lost_account {
            return Ok(person);
        }
        let Some(account) = self.host.users.find(user).await? else {
            return Ok(person);
        };
        let user = user.to_owned();
        self.read_cached(move |rows| Person::read(rows, &user, Some(&account)))
            .await
    }

    /// Asks all voting OMs about the names in `request`. Unless `wants_all`, it suffices that a majority gives the same answer.
    pub(crate) async fn host_views(&self, request: &HostViewRequest, wants_all: bool) -> Views {
        let mut voters = self.group.members();
        voters.retain(|it| it.role != MemberRole::Learner);
        let mut views = Views {
            answers: Vec::new(),
            silent: voters.iter().map(|it| it.info.name.clone()).collect(),
            majority: voters.len() / 2 + 1,
        };
        let mut pending = FuturesUnordered::new();
        for member in voters {
            pending.push(self.view_of(member, request));
        }
        while let Some(answer) = pending.next().await {
            let Some((name, view)) = answer else { continue };
            let same = views.answers.iter().filter(|(_, it)| *it == view).count() + 1;
            views.silent.retain(|it| *it != name);
            views.answers.push((name, view));
            if same >= views.majority && !wants_all {
                break;
            }
        }
        views.answers.sort_by(|a, b| a.0.cmp(&b.0));
        views
    }

    async fn view_of(
        &self,
        member: Member,
        request: &HostViewRequest,
    ) -> Option<(String, HostView)> {
        if member.id == self.group.id() {
            return Some((member.info.name, self.host.view(request).await));
        }
        let mut peer =
            OzoneManagerPeerServiceClient::new(self.peers.get(&member.info.address).ok()?);
        let view = tokio::select! {
            biased;
            view = peer.host_view(request.clone()) => view.ok()?.into_inner(),
            () = self.clock.sleep(VIEW_DEADLINE) => return None,
        };
        let is_whole = view.found.len() == request.users.len() + request.groups.len();
        is_whole.then_some((member.info.name, view))
    }
}
