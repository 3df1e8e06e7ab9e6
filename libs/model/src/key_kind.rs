//! The kinds of generated access keys.

/// The kind of a generated key. Its access id begins with the [`prefix`](Self::prefix).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyKind {
    /// A further S3 key of a user.
    Permanent,
    /// An S3 key that expires.
    Temporary,
    /// Signs in to the console, and signs no S3 request. Gateways cannot read it.
    Console,
}

impl KeyKind {
    /// The number of random bytes that follow the prefix in hexadecimal.
    pub const ID_BYTES: usize = 10;

    /// The beginning of the access ids.
    pub fn prefix(self) -> &'static str {
        match self {
            Self::Permanent => "OZAK",
            Self::Temporary => "OZTK",
            Self::Console => "OZCK",
        }
    }

    /// Returns `None` if the access id is the name of a user.
    pub fn of(access_id: &str) -> Option<Self> {
        [Self::Permanent, Self::Temporary, Self::Console]
            .into_iter()
            .find(|kind| {
                let digits = access_id.strip_prefix(kind.prefix());
                digits.is_some_and(|digits| digits.len() == 2 * Self::ID_BYTES)
            })
    }
}
