//! The certificates of a host that joins again, or is stolen.

use super::*;

/// Tells only the discovery of a running datanode that the SCM `$id` is revoked: the datanode itself reads its copy of
/// the trust list at its start. The bytes are a `TrustList` with one `Revocation` that has `id` and a late `at_ms`.
const REVOKE_LOCALLY: &str = r#"
printf '\032\056\022\044%s\030\377\377\377\377\377\377\177' $id >/var/lib/ozone/dn/certs/trust.list
grep 'peer certificate: Revoked' /var/lib/ozone/log/datanode.log"#;

#[test]
fn a_second_join_revokes_the_replaced_file_and_one_command_revokes_the_host() {
    let hosts = Hosts::new(2);
    let printed = hosts.run(1, &page("The first host"));
    let [manager, stolen] = [1, 2].map(|host| Subnet::Private.address(host));
    hosts.run(2, &join("A client", &printed, 3));
    hosts.run(2, "cp /var/lib/ozone/credentials/mount.pem /srv/old.pem");
    let printed = hosts.run(1, "ozone host token client,datanode");
    hosts.run(2, &join("A client", &printed, 0));
    hosts.refuses(2, "ozone admin cert renew /srv/old.pem", "revoked");
    hosts.run(2, "mkdir /mnt/ozone/vol");

    // Discovery now connects at once. It logs a closed connection sooner than a refused one.
    hosts.run(2, "ozone host restart");
    let id = hosts.run(1, "ozone admin scm roles | cut -d: -f4");
    hosts.eventually(2, &format!("id={id}{REVOKE_LOCALLY}"));

    let revoke = "ozone admin cert revoke --host";
    hosts.refuses(1, &format!("{revoke} {manager}"), "decommission");
    hosts.refuses(1, &format!("{revoke} 192.0.2.7"), "cert list");
    let listed = hosts.run(1, &format!("{revoke} {stolen} --dry-run"));
    for word in ["Would revoke", " mount ", " dn ", " join "] {
        assert!(listed.contains(word), "{listed}");
    }
    hosts.run(2, "ozone admin cert renew");
    hosts.run(1, &format!("{revoke} {stolen}"));
    hosts.eventually(2, "ozone sh volume list 2>&1 | grep revoked");
    for line in hosts.run(1, "ozone admin cert list").lines() {
        assert_eq!(
            line.contains(&format!(" {stolen} ")) || line.contains(&format!(":{stolen} ")),
            line.contains("revoked"),
            "{line}"
        );
    }
}
