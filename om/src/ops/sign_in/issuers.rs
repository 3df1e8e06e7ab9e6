//! ChangeIssuer and ListIssuers: the settings and the rules of issuers.

use ozone_om_schema::{IssuerKey, IssuerRuleKey};
use ozone_proto::om::Status;
use ozone_proto::sign_in::change_issuer_request::Change;
use ozone_proto::sign_in::{
    ChangeIssuerRequest, ChangeIssuerResponse, Issuer, IssuerRow, ListIssuersRequest,
    ListIssuersResponse, ListedIssuer, Published, Rule, RuleKind,
};
use ozone_security::identity::SUPERUSER;
use ozone_security::oidc::{calls, token};
use prost::Message;

use crate::access::identities;
use crate::access::issuers::{self, MAX_ISSUERS, MAX_RULES};
use crate::access::rights::Access;
use crate::error::{OmError, Result, refuse};
use crate::leader::Leader;
use crate::ops::operation::{
    Operation, Plan, Prepare, ReadOperation, RowBound, Services, Space, Targets, Verb,
    WriteOperation,
};
use crate::ops::rights::check_access::revoke_all_guards;
use crate::state::apply::Apply;
use crate::state::namespace::ROW_VERSION;
use crate::state::target::Target;
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

const MAX_NAME_BYTES: usize = 32;
const MAX_SETTINGS_BYTES: usize = 16 << 10;
const MAX_RULE_BYTES: usize = 1 << 10;
/// The values of `max_key_seconds`. AWS has the same maximum.
const LIFETIMES: std::ops::RangeInclusive<u32> = 10..=12 * 3600;

fn require(condition: bool, message: impl Into<String>) -> Result<()> {
    condition
        .then_some(())
        .ok_or_else(|| refuse::invalid(message))
}

pub(super) fn find(rows: &impl Rows, name: &str) -> Result<IssuerRow> {
    check_name(name)?;
    let found = tables::ISSUER.get(rows, &IssuerKey::new(name))?;
    found.ok_or_else(|| {
        refuse::invalid(format!(
            "the issuer '{name}' does not exist: see `ozone issuer list`"
        ))
    })
}

/// Without a dot, `USER@ISSUER` differs from each address of mail.
fn check_name(name: &str) -> Result<()> {
    let is_plain = |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit() || it == b'-';
    require(
        (1..=MAX_NAME_BYTES).contains(&name.len()) && name.bytes().all(is_plain),
        format!(
            "the name of an issuer needs 1 to {MAX_NAME_BYTES} of the characters a-z, 0-9 and -"
        ),
    )
}

fn check_settings(issuer: &Issuer) -> Result<()> {
    require(
        issuer.encoded_len() <= MAX_SETTINGS_BYTES,
        format!(
            "the settings of an issuer may have {MAX_SETTINGS_BYTES} bytes: give only its own authority"
        ),
    )?;
    require(
        LIFETIMES.contains(&issuer.max_key_seconds),
        format!(
            "the lifetime of keys must be from {} seconds to 12 hours",
            LIFETIMES.start()
        ),
    )?;
    let has_console = !issuer.client_id.is_empty();
    require(
        (has_console || !issuer.audiences.is_empty()) && !issuer.audiences.contains(&String::new()),
        "an issuer needs an audience for programs, or a client id for the console",
    )?;
    require(
        !issuer.has_fixed_keys
            || (!has_console && issuer.token_file.is_empty() && issuer.authority.is_empty()),
        "the OM never calls an issuer with fixed keys: give no client id, token file or authority",
    )?;
    require(!issuer.url.is_empty(), "an issuer needs a URL")
}

fn check_rule(rule: &Rule) -> Result<()> {
    require(
        rule.encoded_len() <= MAX_RULE_BYTES,
        format!("a rule may have {MAX_RULE_BYTES} bytes: split it"),
    )?;
    let is_complete = rule
        .conditions
        .iter()
        .all(|it| !it.claim.is_empty() && !it.pattern.is_empty());
    require(
        is_complete && !rule.conditions.is_empty(),
        "a rule needs a condition such as groups=analysts: sub=* admits each token of the issuer",
    )
}

/// Returns the keys and the endpoints with which an issuer begins.
async fn first_published(issuer: &Issuer, given: Option<&Published>) -> Result<Published> {
    if !issuer.has_fixed_keys {
        let found = calls::discover(issuer).await;
        return found.map_err(|error| {
            refuse::invalid(format!("the OM cannot discover the issuer: {error}"))
        });
    }
    let set = serde_json::from_str(given.map_or("", |it| &it.keys)).unwrap_or_default();
    Ok(Published {
        keys: token::public_keys(&set).map_err(refuse::invalid)?,
        ..Default::default()
    })
}

impl Operation for ChangeIssuerRequest {
    type Reply = ChangeIssuerResponse;
    const VERB: Verb = Verb {
        since_layout: Feature::Issuers.layout(),
        ..Verb::write(Access::Admin, RowBound::Limited, Space::ByMessage)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Identity("issuer", &self.name));
        if let Some(Change::AddRule(rule)) = &self.change {
            targets.add(Target::Identity(rule.noun(), &rule.name));
        }
    }

    fn plan(&self) -> Plan {
        let (name, adds) = match self.change {
            Some(Change::Set(_)) | None => ("SET_ISSUER", true),
            Some(Change::Remove(_)) => ("REMOVE_ISSUER", false),
            Some(Change::AddRule(_)) => ("ADD_ISSUER_RULE", true),
            Some(Change::RemoveRule(_)) => ("REMOVE_ISSUER_RULE", false),
        };
        Plan {
            space: Space::takes_if(adds),
            audit_name: Some(name),
            ..Self::VERB.plan()
        }
    }
}

impl WriteOperation for ChangeIssuerRequest {
    fn validate(&self) -> Result<()> {
        check_name(&self.name)?;
        match &self.change {
            Some(Change::AddRule(rule)) => check_rule(rule),
            _ => Ok(()),
        }
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let given = self.published.take();
        if let Some(Change::Set(issuer)) = &mut self.change {
            check_settings(issuer)?;
            self.published = Some(Box::pin(first_published(issuer, given.as_ref())).await?);
            if !issuer.client_secret.is_empty() {
                ctx.leader.encrypt_secret(&mut issuer.client_secret).await?;
            }
        }
        Ok(())
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let name = &self.name;
        match self
            .change
            .as_ref()
            .ok_or_else(|| refuse::invalid("the request has no change"))?
        {
            Change::Set(issuer) => set(apply, name, issuer, self.published.clone())?,
            Change::AddRule(rule) => {
                return add_rule(apply, name, rule).map(|rule| ChangeIssuerResponse { rule });
            }
            Change::RemoveRule(id) => {
                let removed = remove_rules(apply, |rule| rule.issuer == *name && rule.id == *id)?;
                require(
                    removed,
                    format!("the issuer '{name}' has no rule {id}: see `ozone issuer list`"),
                )?;
            }
            Change::Remove(_) => {
                find(apply, name)?;
                remove_rules(apply, |rule| rule.issuer == *name)?;
                apply.delete(tables::ISSUER, &IssuerKey::new(name));
            }
        }
        Ok(ChangeIssuerResponse::default())
    }

    async fn finish(
        &self,
        reply: Option<&Self::Reply>,
        _client: &[u8],
        leader: &Leader,
    ) -> Result<()> {
        if reply.is_some() && matches!(self.change, Some(Change::Remove(_) | Change::RemoveRule(_)))
        {
            revoke_all_guards(leader).await;
        }
        Ok(())
    }
}

fn set(
    apply: &mut Apply<'_>,
    name: &str,
    issuer: &Issuer,
    published: Option<Published>,
) -> Result<()> {
    let all = issuers::all(apply)?;
    for (other, row) in &all {
        let url = row.issuer.as_ref().map_or("", |it| &it.url);
        // Its rules must not pass to the tokens of another issuer.
        require(
            (other == name) == (url == issuer.url),
            format!(
                "the issuer '{other}' has the URL {url}: give both to replace its settings, or remove it first"
            ),
        )?;
    }
    require(
        all.iter().filter(|(other, _)| other != name).count() < MAX_ISSUERS,
        format!("a cluster may have {MAX_ISSUERS} issuers: remove one"),
    )?;
    let row = IssuerRow {
        version: ROW_VERSION,
        issuer: Some(issuer.clone()),
        published,
        author: apply.command.caller.user.clone(),
    };
    apply.put(tables::ISSUER, &IssuerKey::new(name), &row);
    // It may have dropped an audience or a key.
    identities::mark_revoked(apply)
}

fn check_target(rows: &impl Rows, rule: &Rule) -> Result<()> {
    let (name, noun) = (&rule.name, rule.noun());
    let user = identities::user(rows, name)?;
    let exists = match rule.kind() {
        RuleKind::User => match user {
            Some(user) => !user.is_role && !user.is_removed,
            None => identities::is_taken(rows, name)?,
        },
        RuleKind::Role => user.is_some_and(|it| it.is_role && !it.is_removed),
        RuleKind::Group => {
            let group = identities::group(rows, name)?;
            require(
                !group.as_ref().is_some_and(|it| it.of_hosts),
                format!(
                    "the hosts decide about the members of '{name}': name a group of the cluster"
                ),
            )?;
            group.is_some()
        }
        RuleKind::Unknown => return Err(refuse::invalid("a rule needs a user, a group or a role")),
    };
    require(
        rule.kind() != RuleKind::Role || name != ozone_proto::OWN_ROLE,
        format!("programs send the role '{name}' for their own user: choose another name"),
    )?;
    let message = format!("the {noun} '{name}' does not exist: run `ozone {noun} add {name}`");
    exists
        .then_some(())
        .ok_or_else(|| OmError::refused(Status::UserNotFound, message))
}

/// Returns the id of the rule. A repetition adds none.
fn add_rule(apply: &mut Apply<'_>, issuer: &str, rule: &Rule) -> Result<u64> {
    find(apply, issuer)?;
    check_target(apply, rule)?;
    // Root can be neither disabled nor taken off the list of administrators.
    require(
        rule.kind() != RuleKind::User
            || rule.name != SUPERUSER
            || apply.command.caller.user == SUPERUSER,
        "only root may let a token become root: name another administrator",
    )?;
    let stored = |id, author: &str| Rule {
        id,
        issuer: issuer.to_owned(),
        author: author.to_owned(),
        ..rule.clone()
    };
    let all = issuers::rules(apply)?;
    if let Some(same) = all.iter().find(|it| **it == stored(it.id, &it.author)) {
        return Ok(same.id);
    }
    require(
        all.len() < MAX_RULES,
        format!("a cluster may have {MAX_RULES} rules: remove one"),
    )?;
    let id = apply.index;
    let row = stored(id, &apply.command.caller.user);
    apply.put(tables::ISSUER_RULE, &IssuerRuleKey::new(id), &row);
    Ok(id)
}

/// Returns whether there were any.
fn remove_rules(apply: &mut Apply<'_>, is_meant: impl Fn(&Rule) -> bool) -> Result<bool> {
    let mut rules = issuers::rules(apply)?;
    rules.retain(is_meant);
    for rule in &rules {
        apply.delete(tables::ISSUER_RULE, &IssuerRuleKey::new(rule.id));
    }
    identities::mark_revoked(apply)?;
    Ok(!rules.is_empty())
}

impl Operation for ListIssuersRequest {
    type Reply = ListIssuersResponse;
    const VERB: Verb = Verb {
        services: Services::Recon,
        ..Verb::read(Access::Admin, RowBound::Limited)
    };

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl ReadOperation for ListIssuersRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        let rules = issuers::rules(rows)?;
        let listed = issuers::all(rows)?.into_iter().map(|(name, mut row)| {
            row.issuer.get_or_insert_default().client_secret.clear();
            row.published.get_or_insert_default().keys.clear();
            ListedIssuer {
                rules: Vec::from_iter(rules.iter().filter(|it| it.issuer == name).cloned()),
                name,
                row: Some(row),
            }
        });
        Ok(ListIssuersResponse {
            issuers: listed.collect(),
        })
    }
}
