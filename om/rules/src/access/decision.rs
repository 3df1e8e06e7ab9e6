//! The rules by which a right is granted or refused, in the order of docs/guide/permissions.md.

use ozone_model::NativeAcl;
use ozone_model::native_acl::{
    CREATE, DELETE, LIST, MISSING_RIGHT, READ, READ_ACL, WRITE, WRITE_ACL,
};
use ozone_proto::hdds::KeyValue;
use ozone_proto::namespace::{AclType, InodeRow};
use ozone_proto::om::{Standing, Status};

use super::place::{BUCKET, Depth, Place};
use super::policy::{self, Effect, Question};
use super::{actions, rules};
use crate::access::rights::Right;
use crate::error::{OmError, Result};
use crate::state::namespace;
use crate::state::principal::Principal;
use crate::store::layout_version::Feature;

/// Why a right is granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ground {
    /// Standing or ownership, which hold for everything below too.
    Authority,
    /// Holds for everything below, except the trash of other users.
    Policy,
    Acl,
}

const NO_ENTRY: &str = "no entry of the ACL grants it";

impl Right {
    /// The name in a refusal.
    fn name(self, exists: bool) -> &'static str {
        match self {
            Self::Name | Self::Stat | Self::Enter | Self::Read | Self::Lock => "READ",
            Self::List => "LIST",
            Self::Create => "CREATE",
            Self::Put if !exists => "CREATE",
            Self::Write | Self::Put => "WRITE",
            Self::Delete | Self::DeleteTree | Self::Replace | Self::Move => "DELETE",
            Self::ReadAcl => "READ_ACL",
            Self::WriteAcl | Self::SetMode | Self::Grant => "WRITE_ACL",
            Self::Own | Self::Action(_) => "ALL",
        }
    }

    /// The action that a policy names. Rights without one are not subject to policies.
    fn action(self, depth: Depth) -> Option<&'static str> {
        Some(match (self, depth) {
            (Self::Name | Self::Stat | Self::Enter | Self::Lock | Self::Own, _) => return None,
            (Self::Action(action), _) => action,
            (Self::List, Depth::Root | Depth::Volume) => "listallmybuckets",
            (Self::List, _) | (Self::Read, Depth::Bucket) => "listbucket",
            (Self::Create, Depth::Bucket) => "createbucket",
            (Self::Delete, Depth::Bucket) => "deletebucket",
            (Self::ReadAcl, Depth::Bucket) => "getbucketacl",
            (Self::WriteAcl | Self::SetMode, Depth::Bucket) => "putbucketacl",
            (_, Depth::Root | Depth::Volume | Depth::Bucket) => return None,
            (Self::Read, _) => "getobject",
            (Self::Create | Self::Put | Self::Write, _) => "putobject",
            (Self::Delete | Self::DeleteTree | Self::Replace | Self::Move, _) => "deleteobject",
            (Self::ReadAcl, _) => "getobjectacl",
            (Self::WriteAcl | Self::SetMode | Self::Grant, _) => "putobjectacl",
        })
    }

    /// A statement about one key says nothing about those below it.
    fn reaches_below(self, place: &Place) -> bool {
        matches!(self, Self::DeleteTree | Self::Move) && place.is_directory()
    }

    fn only_reads(self) -> bool {
        matches!(
            self,
            Self::Stat | Self::Read | Self::List | Self::ReadAcl | Self::Lock
        ) || matches!(self, Self::Action(action) if action.starts_with("get"))
    }
}

impl Principal {
    /// `action` replaces the right's own S3 action. A refusal names its rule.
    pub(super) fn decide(
        &self,
        right: Right,
        action: Option<&str>,
        place: &Place,
    ) -> Result<Ground> {
        if let Some(subtree) = &self.subtree {
            if !super::subtree::allows(subtree, right, place) {
                return Err(super::subtree::refusal(subtree));
            }
            if right == Right::Name || (!self.is_bound_by_acls() && !self.has_session_policy()) {
                return Ok(Ground::Authority);
            }
        }
        let action = match right {
            Right::Action(own) => Some(own),
            _ => self.s3_action.as_deref().or(action),
        };
        let ground = match self.by_policies(right, action, place) {
            Ok(false) if right == Right::SetMode || action.is_some_and(actions::needs_no_grant) => {
                Ok(Ground::Authority)
            }
            Ok(true)
                if right == Right::List
                    && matches!(self.by_acls(right, place), Ok(Ground::Authority)) =>
            {
                Ok(Ground::Authority)
            }
            Ok(true) => Ok(Ground::Policy),
            Ok(false) if self.sees_absence(right, place) => Ok(Ground::Policy),
            Ok(false) => match self.by_acls(right, place) {
                Err(_) if action.is_none() && self.sees_in_listing(right, place) => Ok(Ground::Acl),
                Err(mut refusal) if !self.attached.policies.is_empty() => {
                    if right == Right::Move {
                        refusal.rule += ", and no policy allows s3:getobject and s3:deleteobject for all that would move";
                    } else if let Some(action) = action.or(right.action(place.depth))
                        && !right.reaches_below(place)
                    {
                        refusal.rule += &format!(", and no policy allows s3:{action}");
                    }
                    Err(refusal)
                }
                outcome => outcome,
            },
            Err(rule) => Err(Refusal::of(right, place, rule)),
        };
        ground.map_err(|refusal| self.refused(&refusal, place))
    }

    /// Returns whether the key of a read is missing, and the policy lets the caller find that out by a listing.
    fn sees_absence(&self, right: Right, place: &Place) -> bool {
        (right, place.depth) == (Right::Read, Depth::Key)
            && place.target.is_none()
            && place.version.is_none()
            && self.by_policies(Right::List, None, place) == Ok(true)
    }

    /// Returns whether a listing that a policy allows would show the attributes. A mount needs them for each part of a path.
    fn sees_in_listing(&self, right: Right, place: &Place) -> bool {
        (right, place.depth) == (Right::Stat, Depth::Key)
            && place.version.is_none()
            && self.by_policies(Right::List, None, place) == Ok(true)
    }

    fn refused(&self, refusal: &Refusal, place: &Place) -> OmError {
        let kind = match refusal.depth {
            Depth::Root | Depth::Volume => "volume",
            Depth::Bucket => "bucket",
            Depth::Key => "key",
        };
        let names = [
            ("Volume", &place.volume),
            ("Bucket", &place.bucket),
            ("Key", place.label.as_ref().unwrap_or(&place.key)),
        ];
        let names = names.iter().filter(|(_, name)| !name.is_empty());
        let names: String = names
            .map(|(label, name)| format!(" {label}:{name}"))
            .collect();
        let (user, Refusal { right, rule, .. }) = (&self.identity.user, refusal);
        let message =
            format!("User {user} doesn't have {right}{MISSING_RIGHT}{kind}{names} ({rule})");
        OmError::refused(Status::PermissionDenied, message)
    }

    /// Returns whether the bucket's policy allows the request, or the rule that forbids it.
    pub(super) fn by_policies(
        &self,
        right: Right,
        action: Option<&str>,
        place: &Place,
    ) -> Result<bool, String> {
        if self.session_policy.is_none()
            && place.rules.policy.is_none()
            && self.attached.policies.is_empty()
        {
            return Ok(false);
        }
        let mut allows = self.by_statements(right, action, place, &place.key)?;
        for key in self.former_keys(right, place) {
            allows &= self.by_statements(right, action, place, &key)?;
        }
        Ok(allows && !self.enters_foreign_trash(right, place))
    }

    /// Like [`by_policies`](Self::by_policies), for one name of the target.
    fn by_statements(
        &self,
        right: Right,
        action: Option<&str>,
        place: &Place,
        key: &str,
    ) -> Result<bool, String> {
        let Some(action) = action.or(right.action(place.depth)) else {
            return Ok(false);
        };
        let inside = match place.depth == Depth::Key && right != Right::List {
            true => format!("/{key}"),
            false => String::new(),
        };
        let question = |resource| Question {
            is_versioned: place.version.is_some() || (self.is_versioned && !place.has_versions),
            has_versions: place.has_versions,
            prefix: (right == Right::List).then_some(key),
            version: place.version,
            tags: Some(place.tags()),
            ..self.question(action, resource)
        };
        self.check_attached(place, &question(&inside))?;
        if self.standing != Standing::Exempt || self.session_policy.is_some() {
            self.check_escape(right, place, &question(&inside))?;
        }
        let whole = format!("{}{inside}", place.bucket);
        match self
            .session_policy
            .as_ref()
            .map(|policy| policy::evaluate(policy, &question(&whole)))
        {
            None | Some(Effect::Allow) => {}
            Some(Effect::Deny(name)) => {
                return Err(format!("statement {name} of the session policy denies it"));
            }
            Some(Effect::Silent) if actions::needs_no_grant(action) => {}
            Some(Effect::Silent) => {
                let action = question(&whole).exact_action();
                return Err(format!("the session policy does not allow s3:{action}"));
            }
        }
        // Anyone can make a link, so a `Deny` must also be matched against the name of the link's source.
        let source = place.resolved.as_ref().filter(|it| it.1 != place.bucket);
        let in_source = source.map(|(_, bucket)| format!("{bucket}{inside}"));
        if let Some((policy, resource)) = self.session_policy.as_ref().zip(in_source.as_deref())
            && self.layout.has(Feature::DenialsOfTargets)
            && let Effect::Deny(name) = policy::evaluate(policy, &question(resource))
        {
            return Err(format!("statement {name} of the session policy denies it"));
        }
        // A policy can neither lock out the bucket's owner from itself, nor open itself to others.
        let is_exempt = self.standing == Standing::Exempt || right == Right::Own;
        let Some(policy) = place.rules.policy.as_ref().filter(|_| !is_exempt) else {
            return Ok(false);
        };
        match policy::evaluate(policy, &question(&inside)) {
            Effect::Silent => Ok(false),
            Effect::Deny(name) => Err(format!("statement {name} of the bucket policy denies it")),
            Effect::Allow if place.is_detached => Ok(false),
            // Under its new name, the mover may be able to read the key.
            Effect::Allow if right == Right::Move => {
                let removal = question(&inside);
                let read = Question {
                    action: "getobject",
                    ..removal
                };
                let covers_tree = |it| policy::allows_all_below(policy, it);
                Ok(policy::evaluate(policy, &read) == Effect::Allow
                    && (!place.is_directory() || (covers_tree(&removal) && covers_tree(&read))))
            }
            Effect::Allow => Ok(!right.reaches_below(place)),
        }
    }

    /// Returns whether the bucket's policy denies the tags of the key, or for a listing those of any key.
    pub(super) fn is_denied_tags(&self, right: Right, place: &Place) -> bool {
        let Some(policy) = place
            .rules
            .policy
            .as_ref()
            .filter(|_| self.is_bound_by_acls())
        else {
            return false;
        };
        let question = self.question(actions::READ_TAGS, "");
        if right == Right::List {
            return policy::denies_anywhere(policy, &question);
        }
        let former = self.former_keys(right, place);
        former.iter().chain([&place.key]).any(|key| {
            let resource = &format!("/{key}");
            let question = Question {
                resource,
                is_versioned: place.version.is_some(),
                has_versions: place.has_versions,
                version: place.version,
                tags: Some(place.tags()),
                ..question
            };
            matches!(policy::evaluate(policy, &question), Effect::Deny(_))
        })
    }

    /// Refuses to delete or move keys in a way that no statement about their own names would see.
    fn check_escape(
        &self,
        right: Right,
        place: &Place,
        question: &Question<'_>,
    ) -> Result<(), String> {
        if right.reaches_below(place) && self.session_policy.is_some() {
            return Err("a session policy allows no change of a whole directory".to_owned());
        }
        let denial = place.rules.policy.as_ref().and_then(|policy| match right {
            _ if right.reaches_below(place) => policy::denial_below(policy, question),
            Right::Move => match policy::evaluate(
                policy,
                &Question {
                    action: "getobject",
                    ..*question
                },
            ) {
                Effect::Deny(name) => Some(name),
                _ => None,
            },
            _ => None,
        });
        denial.map_or(Ok(()), |name| {
            Err(format!(
                "statement {name} of the bucket policy protects the affected keys"
            ))
        })
    }

    fn by_acls(&self, right: Right, place: &Place) -> Result<Ground, Refusal> {
        if self.standing == Standing::Exempt
            || (self.standing == Standing::Reader && right.only_reads())
        {
            return Ok(Ground::Authority);
        }
        if place.depth == Depth::Volume && matches!(right, Right::Create | Right::Put) {
            return Err(Refusal::of(
                right,
                place,
                "only ozone.administrators create volumes",
            ));
        }
        let caller = &self.identity;
        let is_public = place.depth == Depth::Key
            && right == Right::Read
            && place.target.as_ref().is_some_and(is_public);
        for (at, row) in place.above.iter().chain(&place.target).enumerate() {
            if at <= BUCKET && place.depth != Depth::Root && row.is_owned_by(caller) {
                if at == BUCKET && self.is_excluded_by_writer(right, place) {
                    let rule = "the key belongs to its writer: ask for a grant, or set the ownership BucketOwnerEnforced";
                    return Err(Refusal::of(right, place, rule));
                }
                return Ok(Ground::Authority);
            }
            if at < place.above.len()
                && !(row.may_search(caller)
                    || (is_public && at <= BUCKET)
                    || (at == BUCKET && self.passes_bucket(right, place)))
            {
                let depth = [Depth::Volume, Depth::Bucket]
                    .get(at)
                    .copied()
                    .unwrap_or(Depth::Key);
                let rule = if depth == Depth::Key {
                    "a directory above it may not be searched"
                } else {
                    NO_ENTRY
                };
                return Err(Refusal {
                    depth,
                    ..Refusal::of(Right::Read, place, rule)
                });
            }
        }
        // The users of a policy must still reach their keys.
        if place.controls.disables_acls()
            && !matches!(
                right,
                Right::Name | Right::Stat | Right::Enter | Right::Lock
            )
        {
            let rule =
                "the bucket's ownership is BucketOwnerEnforced, so only its policy grants rights";
            return Err(Refusal::of(right, place, rule));
        }
        if self.enters_foreign_trash(right, place) {
            return Err(Refusal::of(right, place, "each user's trash is private"));
        }
        if place.has_versions
            && place.version.is_some()
            && matches!(right, Right::Delete | Right::DeleteTree)
        {
            return Err(Refusal::of(
                right,
                place,
                "only the bucket's owner deletes versions, unless a policy allows s3:DeleteObjectVersion",
            ));
        }
        if place.protects_keys
            && matches!(right, Right::Put | Right::Delete | Right::DeleteTree)
            && !self.is_granted(Right::Own, place)
        {
            return Err(Refusal::of(
                right,
                place,
                "the directory is another user's, and has keys",
            ));
        }
        let is_granted = |place: &Place| self.is_granted(right, place);
        match is_granted(place) && place.without_old_markers().as_ref().is_none_or(is_granted) {
            true => Ok(Ground::Acl),
            false if matches!(right, Right::Own | Right::DeleteTree | Right::Action(_)) => {
                Err(Refusal::of(right, place, "it is reserved to owners"))
            }
            false => Err(Refusal::of(right, place, NO_ENTRY)),
        }
    }

    /// The caller may search all directories above the target.
    fn is_granted(&self, right: Right, place: &Place) -> bool {
        let caller = &self.identity;
        let by_prefix = caller.granted_by(rules::prefix_acl(&place.rules, &place.key));
        let upwards = || place.above.iter().rev();
        let may_create = || {
            by_prefix & (WRITE | CREATE) != 0
                || shared(upwards(), |dir| dir.rights_of(caller) & CREATE != 0)
        };
        let Some(target) = &place.target else {
            return match right {
                Right::Create | Right::Put | Right::Grant => may_create(),
                // This adds a delete marker.
                Right::Delete | Right::DeleteTree if place.has_versions => may_create(),
                Right::Action(_) => false,
                _ => {
                    !caller.is_anonymous
                        || shared(upwards(), |dir| dir.rights_of(caller) & LIST != 0)
                }
            };
        };
        let withheld = self.rights_only_inside(place);
        let has = |wanted: u32| (target.rights_of(caller) | by_prefix) & !withheld & wanted != 0;
        let may_delete = || has(DELETE) || shared(upwards(), |dir| dir.may_remove_entries(caller));
        match right {
            _ if place.is_detached => target.is_owned_by(caller),
            Right::Name | Right::Stat | Right::SetMode => true,
            Right::Enter => target.may_search(caller) || place.rules.policy.is_some(),
            Right::Read => has(READ),
            Right::Lock => has(READ | WRITE),
            Right::Write => has(WRITE),
            Right::List => {
                has(LIST)
                    || (target.follows_parent
                        && shared(upwards(), |dir| dir.rights_of(caller) & LIST != 0))
            }
            Right::Create => may_create(),
            Right::Put => has(WRITE) || (may_create() && (may_delete() || target.follows_parent)),
            // The user that has made an implied directory may not be its owner.
            Right::Replace | Right::Delete => {
                may_delete() || (target.implied && target.follows_parent && may_create())
            }
            // Others delete key by key.
            Right::DeleteTree => !place.is_directory() && may_delete(),
            // Under another prefix, its mover might have more rights on it.
            Right::Move if place.rules.policy.is_some() || !place.rules.prefixes.is_empty() => {
                may_delete()
                    && (target.is_owned_by(caller)
                        || (!place.is_directory() && has(READ) && has(WRITE)))
            }
            Right::Move => may_delete(),
            Right::ReadAcl => has(READ_ACL),
            Right::WriteAcl => target.rights_of(caller) & WRITE_ACL != 0,
            // The new key is the caller's, unless it may write the old one: that keeps its owner.
            Right::Grant => {
                target.rights_of(caller) & WRITE_ACL != 0
                    || (!self.may_write(target) && may_create())
            }
            Right::Own => target.is_owned_by(caller),
            Right::Action(_) => false,
        }
    }

    /// Returns whether a recursive listing that has reached the parent of the directory may descend into it.
    pub(super) fn may_descend(&self, directory: &InodeRow) -> bool {
        directory.follows_parent
            || directory.rights_of(&self.identity) & (LIST | READ) == LIST | READ
    }

    /// Returns whether the caller may change the content of `file`, and not only replace it.
    pub fn may_write(&self, file: &InodeRow) -> bool {
        file.rights_of(&self.identity) & WRITE != 0
    }
}

/// Returns whether the first directory `allows` something, or a parent whose rights it follows.
fn shared<'a>(
    upwards: impl Iterator<Item = &'a InodeRow>,
    allows: impl Fn(&InodeRow) -> bool,
) -> bool {
    for dir in upwards {
        if allows(dir) {
            return true;
        }
        if !dir.follows_parent {
            break;
        }
    }
    false
}

fn is_public(key: &InodeRow) -> bool {
    let mut entries = key.acls.iter().filter(|entry| !entry.is_default);
    entries.any(|entry| entry.r#type() == AclType::Anonymous && entry.grants() & READ != 0)
}

impl Place {
    fn tags(&self) -> &[KeyValue] {
        self.target.as_ref().map_or(&[], |it| &it.tags)
    }

    pub(super) fn is_directory(&self) -> bool {
        self.target.as_ref().is_some_and(namespace::is_dir)
    }
}

/// The right that is missing, on what, and by which rule.
struct Refusal {
    right: &'static str,
    depth: Depth,
    rule: String,
}

impl Refusal {
    fn of(right: Right, place: &Place, rule: impl Into<String>) -> Self {
        Self {
            right: right.name(place.target.is_some()),
            depth: place.depth,
            rule: rule.into(),
        }
    }
}
