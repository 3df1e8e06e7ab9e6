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
    let mut commands = printed
        .lines()
        .filter_map(|line| line.trim().strip_prefix("ozone join "));
    let words: Vec<_> = commands.nth(index).expect(printed).split(' ').collect();
    page(heading).replace("ADDRESS TOKEN", &words[..2].join(" "))
}

/// Hosts poll for new managers.
pub fn wait_until_managers_are_known(hosts: &Hosts, host: usize) {
    hosts.eventually(
        host,
        "test $(grep -c 'm.address.' /etc/ozone/cluster/members.xml) = 6",
    );
}
