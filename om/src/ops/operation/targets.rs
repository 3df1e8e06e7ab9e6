//! The list in which a verb names its targets and their rights.

use ozone_proto::om::KeyArgs;

use crate::access::new_objects;
use crate::access::rights::{Access, NeedVisitor, Right};
use crate::state::target::Target;

/// Receives the targets of a request.
pub(crate) type Visitor<'v> = &'v mut dyn FnMut(Target<'_>);

/// Passes the targets of a request to a visitor. It stores none, so a check of rights in apply allocates nothing here.
///
/// The order matters: the check of a `Create` uses the preceding `Move`, and the last check sets the filter of a read.
pub(crate) struct Targets<'v>(Receiver<'v>);

enum Receiver<'v> {
    Names(Visitor<'v>),
    /// With the right of the request, if its access is one.
    Rights(Option<Right>, NeedVisitor<'v>),
}

impl<'v> Targets<'v> {
    /// Visits the targets that a request names: for the session check, recalls, snapshot routing and the audit log.
    pub(crate) fn named(visit: Visitor<'v>) -> Self {
        Self(Receiver::Names(visit))
    }

    /// Visits the rights that a request with this `access` needs.
    pub(crate) fn with_rights(access: Access<'_>, visit: NeedVisitor<'v>) -> Self {
        let right = match access {
            Access::Right(right) => Some(right),
            _ => None,
        };
        Self(Receiver::Rights(right, visit))
    }

    /// Whether the visitor checks rights.
    pub(crate) fn wants_rights(&self) -> bool {
        matches!(self.0, Receiver::Rights(..))
    }

    /// Names a target. If the request's access is a right, the caller needs it there.
    pub(crate) fn add(&mut self, target: Target<'_>) {
        match self.0 {
            Receiver::Rights(Some(right), _) => self.need(right, target),
            _ => self.name(target),
        }
    }

    /// Names a target on which the caller needs `right`.
    pub(crate) fn add_with(&mut self, right: Right, target: Target<'_>) {
        self.name(target);
        self.need(right, target);
    }

    /// Names a target that needs no right.
    pub(crate) fn name(&mut self, target: Target<'_>) {
        if let Receiver::Names(visit) = &mut self.0 {
            visit(target);
        }
    }

    /// Demands a right, but does not name its target.
    pub(crate) fn need(&mut self, right: Right, target: Target<'_>) {
        if let Receiver::Rights(_, visit) = &mut self.0 {
            visit(right, target);
        }
    }

    /// Adds the session and the key of `args`.
    pub(crate) fn key(&mut self, args: &KeyArgs) {
        self.add(Target::Session(args.session()));
        self.add(Target::key(args));
    }

    /// Like [`key`](Self::key), with the rights to create the key with its ACL, tags and lock.
    pub(crate) fn new_key(&mut self, args: &KeyArgs) {
        match &mut self.0 {
            Receiver::Names(_) => self.key(args),
            Receiver::Rights(_, visit) => new_objects::key_needs(args, *visit),
        }
    }
}
