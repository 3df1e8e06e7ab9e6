//! The description of a verb, and of one of its messages.
//!
//! [`Verb`] is a constant. [`Rights`] and [`Plan`] begin as copies of its fields, and a verb replaces those that depend
//! on the message.

use ozone_security::identity::Role;

use super::{ContentAccess, Facts, Kind, LeaseEffects, Opening, RowBound, Services, Space};
use crate::access::rights::{Access, Mounts};
use crate::leader::grants::Scope;
use crate::store::layout_version::LayoutVersion;

/// The properties that all messages of a verb share.
#[derive(Debug)]
pub(crate) struct Verb {
    pub(crate) kind: Kind,
    /// The request only keeps a session or its leases alive. It passes admission, and the audit log leaves it out.
    pub(crate) is_heartbeat: bool,
    /// A mount needs the request to answer a recall, or it releases something that other clients wait for. Admission
    /// keeps it apart from ordinary requests.
    pub(crate) unblocks_others: bool,
    /// The request is dropped when its client disconnects. Otherwise it runs to completion in its own task.
    pub(crate) is_cancellable: bool,
    /// The leader first records that the caller has an account.
    pub(crate) records_account: bool,
    /// As a background job, the request goes without the unsent changes of a mount instead of being postponed.
    pub(crate) may_omit_unsent_changes: bool,
    /// Only the check of rights reads the path of the target, and the request itself does not.
    pub(crate) checks_unread_path: bool,
    /// The state machine creates a checkpoint directly after the command.
    pub(crate) takes_snapshot: bool,
    /// `serve` begins with [`Serve::confirm_leadership`](super::Serve::confirm_leadership), so the runner omits the barrier.
    pub(crate) confirms_leadership: bool,

    // The defaults of `Rights`.
    pub(crate) access: Access<'static>,
    pub(crate) s3_action: Option<&'static str>,
    pub(crate) needed_by: Mounts,
    pub(crate) services: Services,
    pub(crate) facts: Facts<'static>,

    // The defaults of `Plan`.
    pub(crate) rows: RowBound,
    pub(crate) space: Space,
    pub(crate) since_layout: LayoutVersion,
    pub(crate) needs_early_check: bool,
    pub(crate) content: Option<ContentAccess>,
    pub(crate) effects: LeaseEffects,
}

/// The callers that may send a message.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rights<'a> {
    pub(crate) access: Access<'a>,
    /// The name of the request in policies, in lower case, if that is not the one of its right.
    pub(crate) s3_action: Option<&'static str>,
    /// The mounts that need the request for a system call or for their session.
    pub(crate) needed_by: Mounts,
    pub(crate) services: Services,
    pub(crate) facts: Facts<'a>,
}

/// The cost and the effects of a message. It borrows nothing, so the runner can keep it while it changes the request.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) rows: RowBound,
    pub(crate) space: Space,
    /// The first layout whose software can apply the write. A new verb, or a field that changes the result of `apply`,
    /// needs a new [`Feature`](crate::store::layout_version::Feature).
    pub(crate) since_layout: LayoutVersion,
    /// The leader checks the caller's rights before it prepares the write. `apply` always checks them, which suffices
    /// if nothing before it disturbs other users.
    pub(crate) needs_early_check: bool,
    /// The bytes of its files that the request reads or changes. Without any, it recalls no buffered writes.
    pub(crate) content: Option<ContentAccess>,
    pub(crate) effects: LeaseEffects,
    /// The name in the audit log, if that is not the one of the verb.
    pub(crate) audit_name: Option<&'static str>,
    /// The usage of the buckets in the reply may omit the changes that mounts have buffered.
    pub(crate) usage_may_lag: bool,
    /// The directory whose delegation the request asks for, and the number of changes that wait for it.
    pub(crate) wanted_delegation: Option<(Scope, u32)>,
    /// The file that a read opens.
    pub(crate) opens: Option<Opening>,
}

impl Verb {
    /// Describes a [`WriteOperation`](super::WriteOperation).
    pub(crate) const fn write(access: Access<'static>, rows: RowBound, space: Space) -> Self {
        Self {
            kind: Kind::Write,
            is_heartbeat: false,
            unblocks_others: false,
            is_cancellable: false,
            records_account: false,
            may_omit_unsent_changes: false,
            checks_unread_path: false,
            takes_snapshot: false,
            confirms_leadership: false,
            access,
            s3_action: None,
            needed_by: Mounts::None,
            services: Services::ByAccess,
            facts: Facts::None,
            rows,
            space,
            since_layout: LayoutVersion::FIRST,
            needs_early_check: true,
            content: None,
            effects: LeaseEffects::DEFAULT,
        }
    }

    /// Describes a [`ReadOperation`](super::ReadOperation).
    pub(crate) const fn read(access: Access<'static>, rows: RowBound) -> Self {
        Self {
            kind: Kind::Read,
            ..Self::write(access, rows, Space::Frees)
        }
    }

    /// Describes a [`LeaderOperation`](super::LeaderOperation).
    pub(crate) const fn leader(access: Access<'static>, rows: RowBound) -> Self {
        Self {
            kind: Kind::Leader,
            ..Self::read(access, rows)
        }
    }

    #[inline]
    pub(crate) fn rights(&self) -> Rights<'static> {
        Rights {
            access: self.access,
            s3_action: self.s3_action,
            needed_by: self.needed_by,
            services: self.services,
            facts: self.facts,
        }
    }

    #[inline]
    pub(crate) fn plan(&self) -> Plan {
        Plan {
            rows: self.rows,
            space: self.space,
            since_layout: self.since_layout,
            needs_early_check: self.needs_early_check,
            content: self.content.clone(),
            effects: self.effects,
            audit_name: None,
            usage_may_lag: false,
            wanted_delegation: None,
            opens: None,
        }
    }
}

impl Rights<'_> {
    /// Whether a gateway or Recon may make the request at all.
    pub(crate) fn admits(&self, role: Role) -> bool {
        match self.services {
            Services::ByAccess => self.access.admits(role),
            Services::Gateway => role == Role::Gateway,
            Services::Recon => role == Role::Recon,
            Services::Both => matches!(role, Role::Gateway | Role::Recon),
        }
    }
}
