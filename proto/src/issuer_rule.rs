//! The rules of issuers.

use crate::sign_in::{Rule, RuleKind};

impl Rule {
    /// Returns the kind of the identity that the rule gives.
    pub fn noun(&self) -> &'static str {
        match self.kind() {
            RuleKind::Group => "group",
            RuleKind::Role => "role",
            RuleKind::User | RuleKind::Unknown => "user",
        }
    }
}
