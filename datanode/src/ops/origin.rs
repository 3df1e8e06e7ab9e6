//! The user, client and bucket for which a command counts in the load.

use std::net::IpAddr;
use std::sync::Arc;

use ozone_proto::monitor::LoadOrigin;
use ozone_rpc::load::Source;
use prost::Message;

/// The other end of a stream.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) address: IpAddr,
    /// The only user for which it acts; empty if it has no certificate. `None` if it may act for any user.
    pub(crate) only_user: Option<Arc<str>>,
}

impl Caller {
    /// Combines the origins that the token has `signed` and that the command has `claimed`. Returns `None` for the
    /// cluster's own work.
    pub(super) fn origin(
        &self,
        signed: Option<&[u8]>,
        claimed: Option<&[u8]>,
    ) -> Option<LoadOrigin> {
        if self.only_user.is_none() && claimed.is_some_and(<[u8]>::is_empty) {
            return None;
        }
        let encoded = signed.or(claimed).unwrap_or_default();
        let mut origin = LoadOrigin::decode(encoded).unwrap_or_default();
        if let (Some(user), None) = (&self.only_user, signed) {
            origin.user = user.to_string();
            origin.address.clear();
        }
        Some(origin)
    }

    pub(super) fn sources<'a>(&self, origin: &'a LoadOrigin) -> [Option<Source<'a>>; 3] {
        [
            (!origin.user.is_empty()).then_some(Source::User(&origin.user)),
            Some(Source::client(
                origin.session,
                &origin.address,
                self.address,
            )),
            Source::bucket(origin.bucket.as_ref()),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_can_neither_hide_her_load_nor_blame_another() {
        let bob = LoadOrigin {
            user: "bob".to_owned(),
            ..LoadOrigin::default()
        };
        let encoded = bob.encode_to_vec();
        let (bob, own_work) = (Some(&encoded[..]), Some(&encoded[..0]));
        for (only_user, signed, claimed, expected) in [
            (Some("ann"), None, bob, Some("ann")),
            (Some("ann"), None, own_work, Some("ann")),
            (Some(""), bob, None, Some("bob")),
            (None, None, bob, Some("bob")),
            (None, bob, own_work, None),
        ] {
            let caller = Caller {
                address: IpAddr::from([10, 0, 0, 1]),
                only_user: only_user.map(Arc::from),
            };
            let user = caller.origin(signed, claimed).map(|it| it.user);
            assert_eq!(user.as_deref(), expected);
        }
    }
}
