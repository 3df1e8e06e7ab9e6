//! The holders of named policies, and the requests for keys.

use crate::identity::Holder;
use crate::identity::holder::Kind;
use crate::om::CreateS3KeyRequest;

impl CreateS3KeyRequest {
    /// Whether the request asks for more than an unnamed, random key that never expires.
    pub fn has_details(&self) -> bool {
        self.valid_seconds.is_some()
            || [&self.name, &self.given_id, &self.given_secret]
                .iter()
                .any(|it| it.is_some())
    }
}

impl Holder {
    /// Names a user, a group or a role.
    pub fn new(kind: Kind, name: &str) -> Self {
        Self {
            kind: kind.into(),
            name: name.to_owned(),
        }
    }

    /// Returns `user`, `group` or `role`.
    pub fn noun(&self) -> &'static str {
        match self.kind() {
            Kind::User => "user",
            Kind::Group => "group",
            Kind::Role => "role",
        }
    }
}

impl std::fmt::Display for Holder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.noun(), self.name)
    }
}
