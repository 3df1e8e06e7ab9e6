//! The servers to ask for reports. The configuration dates from the start of the process, so a leader's list replaces it.

use ozone_proto::monitor::MemberReport;
use parking_lot::Mutex;

/// The node id and the address of a server.
pub(super) type Node = (String, String);

/// The members of one service.
pub(super) struct Roster {
    configured: Vec<Node>,
    /// According to the latest leader; empty until one has answered.
    listed: Mutex<Vec<MemberReport>>,
}

/// Whether `member` is the server with this node id or address.
pub(super) fn is_same(member: &MemberReport, name: &str, address: &str) -> bool {
    member.name == name || member.client_address == address
}

impl Roster {
    pub(super) fn new(configured: Vec<Node>) -> Self {
        Self {
            configured,
            listed: Mutex::default(),
        }
    }

    /// Records the list of a leader. A member keeps the address at which it was `reached`: its own may be closed to this host.
    pub(super) fn follow(&self, members: &[MemberReport], reached: &[Node]) {
        let mut members = members.to_vec();
        for member in &mut members {
            if let Some((_, address)) = reached.iter().find(|(name, _)| *name == member.name) {
                member.client_address.clone_from(address);
            }
        }
        *self.listed.lock() = members;
    }

    /// Returns the members, and the configured servers that are none. A configured address takes precedence.
    pub(super) fn members_and_former(&self) -> (Vec<Node>, Vec<Node>) {
        let listed = self.listed.lock();
        let configured = self.configured.iter().cloned();
        let (mut members, former): (Vec<Node>, Vec<Node>) =
            configured.partition(|(name, address)| {
                listed.is_empty() || listed.iter().any(|it| is_same(it, name, address))
            });
        for it in listed.iter() {
            if !members
                .iter()
                .any(|(name, address)| is_same(it, name, address))
            {
                members.push((it.name.clone(), it.client_address.clone()));
            }
        }
        (members, former)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_of_the_leader_replaces_the_configured_members() {
        let node = |name: &str| (name.to_owned(), format!("{name}:1"));
        let roster = Roster::new(vec![node("a"), node("b")]);
        assert_eq!(roster.members_and_former().0, [node("a"), node("b")]);
        let listed = [node("b"), node("c")].map(|(name, client_address)| MemberReport {
            name,
            client_address,
            role: String::new(),
        });
        roster.follow(&listed, &[]);
        let (members, former) = roster.members_and_former();
        assert_eq!(members, [node("b"), node("c")]);
        assert_eq!(former, [node("a")]);

        // The configuration has another name and address for `c`.
        roster.follow(&listed, &[("c".to_owned(), "a:1".to_owned())]);
        assert_eq!(roster.members_and_former().0, [node("a"), node("b")]);
    }
}
