//! SetBucketPolicy and GetBucketPolicy.

use ozone_proto::namespace::BucketRow;
use ozone_proto::om::{
    GetBucketPolicyRequest, GetBucketPolicyResponse, SetBucketPolicyRequest,
    SetBucketPolicyResponse, Status,
};

use crate::access::admins::ACL_KEY;
use crate::access::controls::Controls;
use crate::access::rights::{Access, Right};
use crate::access::{policy, rules};
use crate::error::{OmError, Result};
use crate::leader::Leader;
use crate::ops::credentials::accounts;
use crate::ops::operation::{
    LeaseEffects, Operation, Prepare, ReadOperation, Rights, RowBound, Space, Targets, Verb,
    WriteOperation, check_rights,
};
use crate::ops::rights::check_access::revoke_guards;
use crate::replica::Replica;
use crate::state::apply::Apply;
use crate::state::journal;
use crate::state::namespace;
use crate::state::principal::Principal;
use crate::state::reads::key_info;
use crate::state::snapshots;
use crate::state::target::Target;
use crate::store::rows::Rows;

impl Operation for SetBucketPolicyRequest {
    type Reply = SetBucketPolicyResponse;
    const VERB: Verb = Verb {
        effects: LeaseEffects::METADATA,
        // Access must be revocable on a full disk.
        ..Verb::write(Access::Right(Right::Own), RowBound::Few, Space::Frees)
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            s3_action: Some(if self.document.is_empty() {
                "deletebucketpolicy"
            } else {
                "putbucketpolicy"
            }),
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Bucket(&self.volume_name, &self.bucket_name));
    }
}

impl WriteOperation for SetBucketPolicyRequest {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let parse = || policy::document::parse(&self.document, Some(&self.bucket_name));
        self.policy = (!self.document.is_empty()).then(parse).transpose()?;
        let statements = self.policy.as_ref().map_or(&[][..], |it| &it.statements);
        for statement in statements {
            if statement.deny {
                let named = if statement.except_users {
                    &[][..]
                } else {
                    &statement.users[..]
                };
                check_denial(named, ctx.leader).await?;
                for user in named.iter().chain(&policy::users_in_conditions(statement)) {
                    Box::pin(accounts::record(user, ctx.leader, ctx.proposer)).await?;
                }
            }
        }
        Ok(())
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let bucket = namespace::bucket(apply, &self.volume_name, &self.bucket_name)?;
        if let Some(new) = &self.policy {
            Controls::of(&bucket).check_policy(new)?;
        }
        let mut rules = rules::of(apply, &bucket)?;
        (rules.policy, rules.policy_text) = (self.policy.clone(), self.document.clone());
        journal::record_bucket_rights(apply, &bucket)?;
        rules::store(apply, bucket, rules)?;
        Ok(SetBucketPolicyResponse {})
    }

    async fn finish(
        &self,
        reply: Option<&Self::Reply>,
        _client: &[u8],
        leader: &Leader,
    ) -> Result<()> {
        if reply.is_some() {
            revoke_guards(leader).await;
        }
        Ok(())
    }
}

/// Refuses a Deny that would not bind the users that it names.
async fn check_denial(users: &[String], replica: &Replica) -> Result<()> {
    let refuse = |message: String| Err(OmError::refused(Status::MalformedPolicy, message));
    if !replica.enforces_acls() {
        return refuse(format!(
            "a Deny would not be enforced: set {ACL_KEY} to true on the OMs"
        ));
    }
    let admins = replica.administrators().await?;
    for user in users {
        if admins.is_admin_with(user, &replica.person(user).await?.groups) {
            return refuse(format!(
                "a Deny does not bind the administrator {user}: give it a key with a session policy"
            ));
        }
    }
    Ok(())
}

impl Operation for GetBucketPolicyRequest {
    type Reply = GetBucketPolicyResponse;
    const VERB: Verb = Verb {
        s3_action: Some("getbucketpolicy"),
        ..Verb::read(Access::Right(Right::Own), RowBound::Few)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::BucketMetadata(&self.volume_name, &self.bucket_name));
    }
}

impl ReadOperation for GetBucketPolicyRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        let bucket = namespace::bucket(rows, &self.volume_name, &self.bucket_name)?;
        rules_of(rows, &bucket)
    }

    async fn complete(
        &self,
        reply: &mut Self::Reply,
        replica: &Replica,
        principal: Option<&Principal>,
    ) -> Result<()> {
        if let Some(name) = self.snapshot.clone() {
            let (request, principal) = (self.clone(), principal.cloned());
            let state = replica.state.clone();
            let found = replica.read(move |store| {
                let live = store.view();
                // Since the first check, the name may have come to mean another bucket.
                if let Some(principal) = principal {
                    check_rights(&principal, &request, &live)?;
                }
                let row =
                    snapshots::find(&live, &request.volume_name, &request.bucket_name, &name)?;
                let rows = state.checkpoints.open(&row, &live)?;
                let bucket = namespace::bucket(&rows, &row.volume, &row.bucket)?;
                let mut found = rules_of(&rows, &bucket)?;
                found.bucket_of_snapshot = Some(Box::new(key_info::bucket(bucket)));
                Ok(found)
            });
            *reply = found.await?;
        }
        reply.enforces_acls = Some(replica.enforces_acls());
        Ok(())
    }
}

fn rules_of(rows: &impl Rows, bucket: &BucketRow) -> Result<GetBucketPolicyResponse> {
    let rules = rules::of(rows, bucket)?;
    Ok(GetBucketPolicyResponse {
        is_public: rules.policy.as_ref().map(policy::is_public),
        has_prefix_acls: Some(!rules.prefixes.is_empty()),
        document: rules.policy.map(|_| rules.policy_text),
        prefix_acls: rules.prefixes,
        enforces_acls: None,
        bucket_of_snapshot: None,
    })
}
