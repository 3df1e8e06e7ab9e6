//! Groups, roles and named policies, and the explanation of a decision (docs/design/security.md).

use ozone_proto::identity::edit_identity_request::{Add, Attachment, Edit, Members, SetPolicy};
use ozone_proto::identity::holder::Kind;
use ozone_proto::identity::list_identities_request::Kind as Listed;
use ozone_proto::identity::{
    EditIdentityRequest, ExplainAccessRequest, ExplainAccessResponse, Grant, Group, Holder,
    ListIdentitiesRequest, ListIdentitiesResponse, NamedPolicy, SyncIdentitiesRequest,
    SyncIdentitiesResponse,
};
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;

use super::Accounts;
use crate::objects::call;
use crate::{ClientError, Result};

/// Maximum number of users in one request.
const USERS_PER_REQUEST: usize = 100;

impl Accounts<'_> {
    async fn edit_identity(self, edit: Edit) -> Result<()> {
        let request = EditIdentityRequest { edit: Some(edit) };
        call!(self.0, EditIdentity, EditIdentity, request).map(drop)
    }

    /// Adds a user, a group or a role. Refuses a name that is taken, also on the hosts of the OMs.
    pub async fn add_identity(self, holder: Holder) -> Result<()> {
        let holder = Some(holder);
        self.edit_identity(Edit::Add(Add {
            holder,
            of_hosts: false,
        }))
        .await
    }

    /// Adds a group of the hosts' user database, so that it can have policies.
    pub async fn add_group_of_hosts(self, name: &str) -> Result<()> {
        let holder = Some(Holder::new(Kind::Group, name));
        self.edit_identity(Edit::Add(Add {
            holder,
            of_hosts: true,
        }))
        .await
    }

    /// Removes an empty group, or a user or a role with its keys, memberships and attachments.
    pub async fn remove_identity(self, holder: Holder) -> Result<()> {
        self.edit_identity(Edit::Remove(holder)).await
    }

    /// Puts users or roles in a group, or takes them out. Each hundred are changed together.
    pub async fn set_members(self, group: &str, users: &[String], remove: bool) -> Result<()> {
        for users in users.chunks(USERS_PER_REQUEST) {
            let (group, users) = (group.to_owned(), users.to_vec());
            self.edit_identity(Edit::Members(Members {
                group,
                users,
                remove,
            }))
            .await?;
        }
        Ok(())
    }

    /// Stores a named policy about the buckets of `volume`. With `must_be_new`, refuses to replace another one.
    pub async fn set_policy(
        self,
        name: &str,
        volume: &str,
        document: &str,
        must_be_new: bool,
    ) -> Result<()> {
        let policy = SetPolicy {
            name: name.to_owned(),
            volume: volume.to_owned(),
            document: document.to_owned(),
            must_be_new,
            policy: None,
        };
        self.edit_identity(Edit::SetPolicy(policy)).await
    }

    /// Removes a named policy without holders.
    pub async fn remove_policy(self, name: &str) -> Result<()> {
        self.edit_identity(Edit::RemovePolicy(name.to_owned()))
            .await
    }

    /// Attaches a named policy, or detaches it.
    pub async fn attach_policy(self, policy: &str, holder: Holder, remove: bool) -> Result<()> {
        let (policy, holder) = (policy.to_owned(), Some(holder));
        self.edit_identity(Edit::Attachment(Attachment {
            policy,
            holder,
            remove,
        }))
        .await
    }

    /// Returns all pages of a listing.
    async fn list_identities(self, kind: Listed, name: &str) -> Result<ListIdentitiesResponse> {
        let mut all = ListIdentitiesResponse::default();
        loop {
            let last = all
                .groups
                .last()
                .map(|it| &it.name)
                .or(all.policies.last().map(|it| &it.name));
            let request = ListIdentitiesRequest {
                kind: kind.into(),
                start: last.cloned().unwrap_or_default(),
                name: name.to_owned(),
                ..Default::default()
            };
            let page = call!(self.0, ListIdentities, ListIdentities, request)?;
            all.groups.extend(page.groups);
            all.policies.extend(page.policies);
            if !page.more {
                return Ok(all);
            }
        }
    }

    /// Lists the groups without their members.
    pub async fn list_groups(self) -> Result<Vec<Group>> {
        Ok(self.list_identities(Listed::Groups, "").await?.groups)
    }

    /// Returns a group with its members.
    pub async fn info_group(self, name: &str) -> Result<Option<Group>> {
        let found = self.list_identities(Listed::Groups, name).await?;
        Ok(found.groups.into_iter().find(|it| it.name == name))
    }

    /// Lists the named policies with their holders.
    pub async fn list_policies(self) -> Result<Vec<NamedPolicy>> {
        Ok(self.list_identities(Listed::Policies, "").await?.policies)
    }

    /// Lists the rules that let users into a bucket, and tells whether there are too many for that. Its owner may ask.
    pub async fn list_grants(self, volume: &str, bucket: &str) -> Result<(Vec<Grant>, bool)> {
        let request = ListIdentitiesRequest {
            kind: Listed::Grants.into(),
            volume: volume.to_owned(),
            bucket: bucket.to_owned(),
            ..Default::default()
        };
        let reply = call!(self.0, ListIdentities, ListIdentities, request)?;
        Ok((reply.grants, reply.more))
    }

    /// Returns a named policy with its holders.
    pub async fn info_policy(self, name: &str) -> Result<Option<NamedPolicy>> {
        let found = self.list_identities(Listed::Policies, name).await?;
        Ok(found.policies.into_iter().find(|it| it.name == name))
    }

    /// Lets the OMs read the administrators and the accounts of `users` anew. Returns the points on which their hosts differ.
    pub async fn sync_identities(self, users: &[String]) -> Result<SyncIdentitiesResponse> {
        let mut all = SyncIdentitiesResponse::default();
        for users in users
            .chunks(USERS_PER_REQUEST)
            .chain(users.is_empty().then_some(users))
        {
            let request = SyncIdentitiesRequest {
                users: users.to_vec(),
            };
            let reply = call!(self.0, SyncIdentities, SyncIdentities, request)?;
            (all.is_recorded, all.recent_users) = (reply.is_recorded, reply.recent_users);
            for line in reply.differences {
                if !all.differences.contains(&line) {
                    all.differences.push(line);
                }
            }
        }
        Ok(all)
    }

    /// Tells why a user may or may not take some actions.
    pub async fn explain_access(
        self,
        request: ExplainAccessRequest,
    ) -> Result<ExplainAccessResponse> {
        call!(self.0, ExplainAccess, ExplainAccess, request)
    }
}
