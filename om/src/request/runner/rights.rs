//! The leader's part in the check of rights.

use std::sync::Arc;

use ozone_model::native_acl::UNMAPPED;
use ozone_proto::namespace::{AclEntry, AclType};
use ozone_proto::om::{OmRequest, OzoneAclInfo};

use super::Runner;
use crate::access::rights::Access;
use crate::access::{identities, new_objects};
use crate::error::{Result, refuse};
use crate::ops::credentials::accounts;
use crate::ops::operation::Kind;
use crate::ops::{self, identity, special};
use crate::request::call::Call;
use crate::request::targets::RequestTargets;
use crate::request::{authorize, checks};
use crate::state::message::is_from_hadoop_client;
use crate::state::principal::{Principal, known_names};
use crate::state::{limits, snapshots};
use crate::store::View;
use crate::store::layout_version::Feature;

/// A request with more targets is checked on a blocking thread.
const FEW_TARGETS: usize = 4;

/// An anonymous caller or a lent key must not be able to fill the log.
/// A caller without rights must neither probe the names of encryption keys nor reach the KMS.
pub(super) fn needs_early_check(call: &Call<'_>) -> bool {
    let Some(principal) = &call.principal else {
        return false;
    };
    match call.verb.kind {
        Kind::Read => false,
        Kind::Leader => true,
        Kind::Write => {
            let keys = call
                .request
                .context
                .as_ref()
                .and_then(|it| it.keys.as_ref());
            call.plan.needs_early_check
                || keys.is_some_and(|it| !it.key_name.is_empty())
                || principal.is_anonymous()
                || principal.has_session_policy()
        }
    }
}

impl Runner {
    /// Makes the checks that need no target's row. The rights on targets are checked in the view of a read, or in apply.
    pub(super) async fn authorize(&self, call: &Call<'_>, targets: &RequestTargets) -> Result<()> {
        let access = ops::rights_of(call.body).access;
        if !matches!(access, Access::Right(_) | Access::Authenticated) {
            Box::pin(self.renew_privileges(access, call)).await?;
        }
        authorize::authorize(call, &self.leader).await?;
        if let Some(key) = authorize::check_key(call, &self.leader).await? {
            Box::pin(identity::record_use(key, self)).await;
        }
        if is_from_hadoop_client(call.request) {
            Box::pin(checks::check_hadoop_client(call.body, &self.leader)).await?;
        }
        if call.verb.kind == Kind::Write && targets.snapshot.is_some() {
            return Err(snapshots::reads::read_only());
        }
        Ok(())
    }

    /// Renews the rows by which a request of administrators is decided.
    async fn renew_privileges(&self, access: Access<'_>, call: &Call<'_>) -> Result<()> {
        let user = authorize::user_of(call.request);
        if user == ozone_security::identity::SUPERUSER {
            return Ok(());
        }
        let admins = identity::current_administrators(&self.leader, self).await?;
        if let Access::SecretOwner(owner) = access
            && admins.is_s3_admin(user)
        {
            identity::current_person(owner, &self.leader, self).await?;
        }
        Ok(())
    }

    /// Refuses a request before it has any effect on others. Returns true instead if its first copy has been applied
    /// meanwhile, which may have changed the rights.
    pub(super) async fn check_early(&self, call: &Call<'_>, buckets: &[u64]) -> Result<bool> {
        let (request, body) = (call.request, call.body);
        let Some(principal) = &call.principal else {
            return Ok(false);
        };
        let mut needs_any = false;
        ops::needs(body, &mut |_, _| needs_any = true);
        let names = self.names_of_change(call, principal, buckets).await;
        if !needs_any && names.is_none() {
            return Ok(false);
        }
        checks::check_bounds(body, call.plan.rows)?;
        let (principal, checked) = (principal.clone(), body.clone());
        let check = move |rows: &View<'_>| {
            ops::check_rights(&principal, &checked, rows)?;
            let mut outcome = Ok(());
            if let Some(names) = &names {
                special::all_needs(&checked, &mut |right, target| {
                    if outcome.is_ok() {
                        outcome = principal.check_change_known(names, right, target, rows);
                    }
                });
            }
            outcome
        };
        let mut targets = 0;
        ops::targets(body, &mut |_| targets += 1);
        let outcome = match targets <= FEW_TARGETS {
            true => self.leader.read_cached(check).await,
            false => self.leader.read(move |store| check(&store.view())).await,
        };
        match outcome {
            Err(_) if matches!(self.leader.state.cached_reply(request), Ok(Some(_))) => Ok(true),
            outcome => outcome.map(|()| false),
        }
    }

    /// Returns the names by which the caller must show that it has not guessed the ids in a change, if it must.
    async fn names_of_change(
        &self,
        call: &Call<'_>,
        principal: &Arc<Principal>,
        buckets: &[u64],
    ) -> Option<Vec<String>> {
        // Clients of earlier releases do not send the names with every change.
        let is_exempt = principal.may_resolve_ids()
            || principal.is_from_host
            || !self
                .leader
                .common_layout()
                .has(Feature::KnownNamesOfChanges)
            || (special::as_batch(call.body).is_some()
                && self.may_decide_rights(Some(principal), buckets).await);
        known_names(call.request).filter(|_| !is_exempt)
    }

    /// Whether the caller's mount may skip the OM's checks of rights in `buckets`: it is trusted, or controls them.
    pub(super) async fn may_decide_rights(
        &self,
        principal: Option<&Arc<Principal>>,
        buckets: &[u64],
    ) -> bool {
        let Some(principal) = principal.filter(|it| it.is_confined).cloned() else {
            return true;
        };
        let &[bucket] = buckets else { return false };
        let controls = self
            .leader
            .read_cached(move |rows| principal.controls(rows, bucket));
        Box::pin(controls).await.unwrap_or(false)
    }

    /// Records the account of a mount's user, for restrictions that are older than the account, or set during an outage.
    pub(super) async fn record_account(&self, request: &OmRequest) {
        let user = authorize::user_of(request);
        if let Err(error) = accounts::record(user, &self.leader, self).await {
            tracing::debug!(%error, user, "cannot record an account: its next check of access retries");
        }
    }

    /// Replaces the ids in entries from a client with those of their names.
    async fn add_ids(&self, entries: &mut [OzoneAclInfo]) -> Result<()> {
        let leader = &self.leader;
        for entry in entries {
            let name = entry.name.clone();
            entry.id = match AclType::try_from(entry.r#type) {
                Ok(AclType::User) => {
                    let person = identity::current_person(&name, leader, self).await?;
                    person.account.map(|it| it.uid)
                }
                Ok(AclType::Group) => {
                    let is_stored =
                        leader.read_cached(move |rows| identities::is_stored_group(rows, &name));
                    match is_stored.await? {
                        true => None,
                        false => identity::current_group_id(&entry.name, leader).await?,
                    }
                }
                _ => None,
            };
        }
        Ok(())
    }

    /// Refuses a grant of S3 to an unknown user.
    async fn admit_grants(&self, entries: &mut [OzoneAclInfo]) -> Result<()> {
        for info in entries {
            let entry = AclEntry::from(&*info);
            if entry.is_default {
                info.s3_grants = None;
            }
            if entry.s3_grants == 0
                || entry.is_nominal()
                || entry.r#type() != AclType::User
                || entry.id.is_some()
            {
                continue;
            }
            let is_known = self
                .leader
                .read(move |rows| identities::is_taken(rows, &entry.name));
            if !Box::pin(is_known).await? {
                let name = &info.name;
                return Err(refuse::invalid(format!(
                    "the grantee {name:?} is unknown: create its S3 key first"
                )));
            }
        }
        Ok(())
    }

    /// Looks up the ids of the users and groups that a write names.
    pub(super) async fn resolve_names(&self, request: &mut OmRequest) -> Result<()> {
        let Some(body) = &mut request.body else {
            return Ok(());
        };
        let mut inputs = ops::inputs(body);
        new_objects::validate(inputs.acls())?;
        if !inputs.acls().is_empty() {
            Box::pin(self.add_ids(inputs.acls())).await?;
        }
        self.admit_grants(inputs.acls()).await?;
        let caller = request.user_info.as_ref().map(|user| user.user_name());
        let Some(owner) = inputs.new_owner() else {
            return Ok(());
        };
        limits::check_label(owner)?;
        let context = request.context.get_or_insert_default();
        let uid = match Some(owner) == caller {
            true => context.uid,
            false => {
                let owner = Box::pin(identity::current_person(owner, &self.leader, self))
                    .await?
                    .account;
                // The creator's group gets no rights on another user's volume or bucket.
                context.gid = Some(owner.as_ref().map_or(UNMAPPED, |owner| owner.gid));
                owner.map(|owner| owner.uid)
            }
        };
        // The previous owner must not stay one by its uid.
        let uid = uid.or(self.leader.enforces_acls().then_some(UNMAPPED));
        request.leader_context.get_or_insert_default().owner_uid = uid;
        Ok(())
    }
}
