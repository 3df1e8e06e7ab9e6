//! The commands of the installation page.

use super::Hosts;
use crate::pages::commands_under;

/// The heading for managers and datanodes.
pub const SERVER: &str = "Each further server";

/// Returns the commands under a heading.
pub fn page(heading: &str) -> String {
    commands_under("docs/operations/installation.md", heading)
}

/// Returns the page's command, with the address and the token of the printed command number `index`.
pub fn join(heading: &str, printed: &str, index: usize) -> String {
    fill_in(&page(heading), printed, index)
}

/// Gives a `command` of the manual the address and the token of the printed command number `index`.
pub fn fill_in(command: &str, printed: &str, index: usize) -> String {
    let mut invitations = printed.lines().filter_map(|line| {
        let (token, rest) = line
            .trim()
            .strip_prefix("echo ")?
            .split_once(" | ozone join ")?;
        Some((token, rest.split(' ').next()?))
    });
    let (token, address) = invitations.nth(index).expect(printed);
    command.replace("ADDRESS", address).replace("TOKEN", token)
}

/// Hosts poll for new managers.
pub fn wait_until_managers_are_known(hosts: &Hosts, host: usize) {
    hosts.eventually(
        host,
        "test $(grep -c 'm.address.' /etc/ozone/cluster/members.xml) = 6",
    );
}
