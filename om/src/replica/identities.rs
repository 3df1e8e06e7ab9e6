//! The users and the administrators: by the rows, and by the hosts of the OMs (docs/adr/0113).

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use ozone_proto::identity::host_view::Found;
use ozone_proto::identity::{HostView, HostViewRequest};
use ozone_proto::om::ozone_manager_peer_service_client::OzoneManagerPeerServiceClient;
use ozone_raft::{Member, MemberRole};

use crate::access::admins::{AdminConfig, Admins};
use crate::access::identities::{self, Person};
use crate::access::users::Users;
use crate::error::Result;
use crate::replica::Replica;
use crate::store::layout_version::Feature;

/// Deadline: an OM that has not answered by then has no vote.
const VIEW_DEADLINE: Duration = Duration::from_secs(3);

/// The configuration and the user database of this OM's host.
#[derive(Clone)]
pub(crate) struct Host {
    pub(crate) admins: Arc<AdminConfig>,
    pub(crate) users: Arc<Users>,
}

impl Host {
    pub(crate) async fn view(&self, users: &[String]) -> HostView {
        let mut accounts = Vec::new();
        for user in users {
            accounts.push(match self.users.find_now(user).await {
                Ok(account) => Found {
                    account,
                    failure: String::new(),
                },
                Err(error) => Found {
                    account: None,
                    failure: error.message(),
                },
            });
        }
        HostView {
            accounts,
            overrides: self.admins.overrides.clone(),
            process_user: self.admins.process_user.clone(),
        }
    }
}

/// The answers of the voting OMs, by node id.
pub(crate) struct Views {
    pub(crate) answers: Vec<(String, HostView)>,
    /// The OMs whose answer is missing.
    pub(crate) silent: Vec<String>,
    pub(crate) majority: usize,
}

impl Replica {
    /// Whether the rows decide about accounts and administrators. Until an upgrade is finalized, the leader's host does.
    pub(crate) fn records_identities(&self) -> bool {
        self.common_layout().has(Feature::Identities)
    }

    pub(crate) async fn administrators(&self) -> Result<Admins> {
        let row = self.read_cached(|rows| identities::summary(rows)).await?;
        let recorded = row.administrators.map(|it| Admins(it.lists));
        Ok(recorded.unwrap_or_else(|| self.admins.at_start()))
    }

    /// Describes a user by the rows alone.
    pub(crate) async fn recorded_person(&self, user: &str) -> Result<Person> {
        let user = user.to_owned();
        self.read_cached(move |rows| Person::read(rows, &user, None))
            .await
    }

    /// Describes a user whose account may not be recorded yet. This host's user database then stands in.
    pub(crate) async fn person(&self, user: &str) -> Result<Person> {
        let person = self.recorded_person(user).await?;
        if person.account.is_some() || person.has_lost_account {
            return Ok(person);
        }
        let Some(account) = self.users.find(user).await? else {
            return Ok(person);
        };
        let user = user.to_owned();
        self.read_cached(move |rows| Person::read(rows, &user, Some(&account)))
            .await
    }

    /// Asks all voting OMs about `users`. Unless `wants_all`, it suffices that a majority gives the same answer.
    pub(crate) async fn host_views(&self, users: &[String], wants_all: bool) -> Views {
        let mut voters = self.group.members();
        voters.retain(|it| it.role != MemberRole::Learner);
        let mut views = Views {
            answers: Vec::new(),
            silent: voters.iter().map(|it| it.info.name.clone()).collect(),
            majority: voters.len() / 2 + 1,
        };
        let mut pending = FuturesUnordered::new();
        for member in voters {
            pending.push(self.view_of(member, users));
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

    async fn view_of(&self, member: Member, users: &[String]) -> Option<(String, HostView)> {
        if member.id == self.group.id() {
            let host = Host {
                admins: self.admins.clone(),
                users: self.users.clone(),
            };
            return Some((member.info.name, host.view(users).await));
        }
        let mut peer =
            OzoneManagerPeerServiceClient::new(self.peers.get(&member.info.address).ok()?);
        let request = HostViewRequest {
            users: users.to_vec(),
        };
        let view = tokio::select! {
            biased;
            view = peer.host_view(request) => view.ok()?.into_inner(),
            () = self.clock.sleep(VIEW_DEADLINE) => return None,
        };
        (view.accounts.len() == users.len()).then_some((member.info.name, view))
    }
}
