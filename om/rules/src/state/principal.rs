//! The identity against which [`crate::access`] checks rights.

use ozone_model::native_acl::{Identity, MAX_KNOWN_NAMES, UNMAPPED, needs_known_names};
use ozone_proto::identity::AttachedPolicies;
use ozone_proto::namespace::{Policy, RequestFacts};
use ozone_proto::om::{OmRequest, Standing};
use prost::Message;

use crate::state::message::session_of;
use crate::store::layout_version::LayoutVersion;

/// A caller whose rights are checked.
#[derive(Debug, Clone)]
pub struct Principal {
    pub identity: Identity,
    pub standing: Standing,
    /// Whether the caller holds block tokens itself, and must not reach the bytes of other files in the same block.
    pub is_confined: bool,
    /// The path outside which the caller's host has no rights.
    pub subtree: Option<String>,
    /// Whether the request is from a host that squashes root, for a file that any of its users may have open.
    pub(crate) is_for_any_user: bool,
    /// Whether the caller is confined because of the certificate of a host, whose mount acts for all its users.
    pub is_from_host: bool,
    /// The names by which the caller shows that it has not guessed the id of a directory. `None` unless a read needs them.
    pub(crate) known_names: Option<Vec<String>>,
    pub session_policy: Option<Policy>,
    /// The named policies of the caller and of its groups.
    pub(crate) attached: AttachedPolicies,
    /// The action that a gateway names in place of the request's own.
    pub s3_action: Option<String>,
    /// Whether the request to the gateway names a version.
    pub(crate) is_versioned: bool,
    /// `None` unless a gateway has sent them.
    pub facts: Option<RequestFacts>,
    /// The OM's time of the request, since the epoch.
    pub time_ns: u64,
    pub session: u64,
    /// The layout of a command; the newest for a read.
    pub layout: LayoutVersion,
}

/// Returns the names of directories in `request`, or `None` if the OM itself has found its ids, for a Hadoop client.
pub fn known_names(request: &OmRequest) -> Option<Vec<String>> {
    let context = request.context.as_ref();
    let context = context.filter(|it| it.interface() != "hadoop")?;
    let paths = context.known_names.iter();
    let names = paths.flat_map(|it| it.split(|byte| *byte == b'/'));
    let texts = names.map(|it| String::from_utf8_lossy(it).into_owned());
    Some(texts.take(MAX_KNOWN_NAMES).collect())
}

impl Principal {
    /// Returns the caller of an authenticated request, or `None` if it is not checked.
    pub fn of(request: &OmRequest) -> Option<Self> {
        let decided = request
            .leader_context
            .filter(|decided| decided.standing.is_some())?;
        let (context, user) = (request.context.as_ref()?, request.user_info.as_ref()?);
        let is_mapped = |id: &u32| *id != UNMAPPED;
        // An undecodable policy allows nothing.
        let decode = |bytes: &bytes::Bytes| Policy::decode(&**bytes).unwrap_or_default();
        let needs_names =
            decided.confined() && request.body.as_ref().is_some_and(needs_known_names);
        Some(Self {
            known_names: needs_names.then(|| known_names(request)).flatten(),
            is_from_host: decided.for_any_user.is_some() || context.subtree.is_some(),
            identity: Identity {
                user: user.user_name().to_owned(),
                groups: context.groups.clone(),
                uid: context.uid.filter(is_mapped),
                gids: context.gids.iter().copied().filter(is_mapped).collect(),
                address: user.remote_address().parse().ok(),
                is_anonymous: decided.standing() == Standing::Anonymous,
            },
            standing: decided.standing(),
            is_confined: decided.confined(),
            is_for_any_user: decided.for_any_user(),
            subtree: context.subtree.clone(),
            session_policy: context.session_policy.as_ref().map(decode),
            // A request for all users of a mount follows no single user's policies. The guards have applied them.
            attached: context
                .attached_policies
                .as_deref()
                .filter(|_| !decided.for_any_user())
                .and_then(|it| AttachedPolicies::decode(it).ok())
                .unwrap_or_default(),
            s3_action: context.s3_action.clone(),
            is_versioned: context.s3_versioned(),
            facts: context
                .facts
                .as_deref()
                .and_then(|it| RequestFacts::decode(it).ok()),
            time_ns: decided.time_ns(),
            session: session_of(request),
            layout: LayoutVersion::of(&decided),
        })
    }

    pub fn is_anonymous(&self) -> bool {
        self.identity.is_anonymous
    }

    pub fn has_session_policy(&self) -> bool {
        self.session_policy.is_some()
    }

    /// Returns false if only a session policy or a subtree restricts the caller.
    pub fn is_bound_by_acls(&self) -> bool {
        self.standing != Standing::Exempt
    }
}
