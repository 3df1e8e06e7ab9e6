//! The rights that a request can need.

use ozone_security::identity::Role;

use crate::state::target::Target;

/// A right on a volume, a bucket or a key. [`crate::access`] checks it by the rules of docs/guide/permissions.md.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Right {
    /// To name the target at all. Only a subtree limits this.
    Name,
    /// To see the attributes.
    Stat,
    /// To work in a bucket.
    Enter,
    Read,
    List,

    Lock,
    Write,
    /// To change a mode or a POSIX ACL. Only a policy refuses it: the operation checks the ownership.
    SetMode,
    /// `Delete`, if the target exists.
    Replace,
    Create,
    /// To create a key, or to replace it.
    Put,
    Delete,
    /// To delete a directory with its content.
    DeleteTree,
    /// To rename.
    Move,
    ReadAcl,
    WriteAcl,
    /// To give a new key an ACL.
    Grant,
    /// To do what only the owner may.
    Own,
    /// To do what no ACL grants: only the bucket's owner may, unless a policy allows this action to others.
    Action(&'static str),
}

/// Receives each right that a request needs, with its target.
pub type NeedVisitor<'v> = &'v mut dyn FnMut(Right, Target<'_>);

/// The mounts that need a request. The certificate of a mount host allows no other requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mounts {
    None,
    Writable,
    All,
}

/// The callers that may make a request. `om/src/request/authorize.rs` enforces all but [`Access::Right`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access<'a> {
    /// Any authenticated user. As for every request, a target session must belong to the calling client.
    Authenticated,
    /// Any authenticated user, unless it has only a delegation token.
    OwnCredentials,
    /// Those with this right on the targets.
    Right(Right),
    /// The bucket's owner or an administrator. `action` completes the error text "Only bucket owners ... can".
    BucketOwner {
        volume: &'a str,
        bucket: &'a str,
        action: &'static str,
    },
    /// The volume's owner or an administrator. `action` is as above.
    VolumeOwner {
        volume: &'a str,
        action: &'static str,
    },
    /// The user with this name, an administrator, or an S3 administrator if that user is an ordinary one.
    SecretOwner(&'a str),
    /// An administrator without a delegation token: the request reveals the S3 secret of any user.
    AllSecrets,
    /// An administrator of the cluster.
    Admin,
    /// No client: only the OM itself proposes the command.
    Internal,
    /// In the constant of a verb: each message decides. A request that leaves it undecided is refused.
    ByMessage,
}

impl Access<'_> {
    /// Whether a gateway or Recon may make such a request for a user that has the right.
    pub fn admits(self, role: Role) -> bool {
        match self {
            Self::Authenticated
            | Self::Right(_)
            | Self::BucketOwner { .. }
            | Self::VolumeOwner { .. }
            | Self::AllSecrets => {
                matches!(role, Role::Gateway | Role::Recon)
            }
            Self::OwnCredentials => role == Role::Gateway,
            Self::SecretOwner(_) => role == Role::Recon,
            Self::Admin | Self::Internal | Self::ByMessage => false,
        }
    }
}
