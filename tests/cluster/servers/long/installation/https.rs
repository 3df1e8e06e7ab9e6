//! Outside clients of the cluster's certificates, and the commands of the page on HTTPS.

use super::*;
use ozone_tests::hosts::Init;

const CA: &str = "/etc/ozone/ca.crt";
const WEB: &str = "/var/lib/ozone-web";
const OLD: &str = "--set hdds.scm.init.default.layout.version=9";
/// Creates `fullchain.pem` and `privkey.pem`, and stays in their directory.
const SITE_CERTIFICATE: &str = "cd /srv; openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=site \
    -addext subjectAltName=DNS:s3.example.com -out fullchain.pem -keyout privkey.pem";

fn https_page(heading: &str) -> String {
    commands_under("docs/operations/security.md", heading)
}

fn console(host: usize) -> String {
    format!("{}:9888", Subnet::Private.address(host))
}

fn from_go(host: usize) -> String {
    format!(
        "rclone --config '' --ca-cert {CA} --retries 1 copyurl --stdout https://{}/health",
        console(host)
    )
}

fn assert_all_clients_connect(hosts: &Hosts, host: usize) {
    hosts.eventually(host, &from_go(host));
    let script = include_str!("https_clients.sh");
    hosts.run(host, &format!("address={}\n{script}", console(host)));
}

#[test]
fn go_java_openssl_and_chromium_accept_the_certificates_of_init() {
    let hosts = Hosts::new(1);
    hosts.run(1, &page("The first host"));
    assert_all_clients_connect(&hosts, 1);
}

#[test]
fn a_gateway_has_only_its_own_public_name_and_no_link_redirects_the_site_certificate() {
    let hosts = Hosts::new(1);
    hosts.run(
        1,
        "ozone init --public-name s3.example.com --console-name c.example.com",
    );
    let address = Subnet::Private.address(1);
    let get = |url: &str| format!("curl -sS --cacert {CA} --connect-to ::{address}: https://{url}");
    hosts.run(1, &get("s3.example.com:9878"));
    hosts.run(1, &get("c.example.com:9888"));
    hosts.refuses(1, &get("c.example.com:9878"), "subject name");

    // The web user owns its directory, and so could make both links.
    let create = SITE_CERTIFICATE.replace("DNS:s3", "DNS:*");
    let script = format!(
        "{create}
         mv {WEB}/credentials /srv/elsewhere
         ln -s /srv/elsewhere {WEB}/credentials
         ozone host publish --certificate fullchain.pem --key privkey.pem
         test ! -e /srv/elsewhere/public.pem
         mv {WEB}/public.pem /srv/other.pem
         ln -s /srv/other.pem {WEB}/public.pem
         ozone host publish --public-name new.example.com
         test -L {WEB}/public.pem"
    );
    hosts.run(1, &script);
}

#[test]
fn the_doctor_names_a_lost_root_key_that_blocks_the_renewals() {
    let hosts = Hosts::new(1);
    hosts.run(1, &format!("ozone init {OLD}"));
    let is_clear = "! ozone doctor | grep old_authority";
    hosts.run(1, is_clear);
    hosts.run(
        1,
        "ozone host stop; rm -r /var/lib/ozone/scm/ca; ozone host start",
    );
    hosts.eventually(1, "ozone admin upgrade finalize");
    hosts.finds("old_authority", "release 0.5.0", 1);
    hosts.run(1, "ozone admin cert rotate");
    hosts.eventually(1, "ozone admin cert rotate --finish");
    hosts.eventually(1, &from_go(1));
    hosts.run(1, is_clear);
}

#[test]
fn a_finalization_renews_the_leaves_the_sub_cas_and_a_rotated_root() {
    let hosts = Hosts::new(2);
    let printed = hosts.run(1, &format!("ozone init {OLD}"));
    hosts.run(2, &join(SERVER, &printed, 0));
    hosts.run(1, "ozone admin cert rotate");
    hosts.eventually(1, "ozone admin cert rotate --finish");
    hosts.eventually(
        2,
        &format!("test $(grep -c BEGIN {CA}) = 1; cp {CA} /srv/old.crt"),
    );
    hosts.run(2, "openssl x509 -in /srv/old.crt -text | grep -F ' 2.25.'");

    hosts.eventually(1, "ozone admin upgrade finalize");
    for host in [1, 2] {
        hosts.eventually(host, &from_go(host));
        hosts.eventually(
            host,
            "cat $(find /var/lib/ozone -name '[0-9]*.crt' ! -path '*/backups/*') /var/lib/ozone*/credentials/*.pem |
               openssl crl2pkcs7 -nocrl -certfile /dev/stdin | openssl pkcs7 -print_certs -text >/srv/all
             ! grep -F ' 2.25.' /srv/all",
        );
    }
    assert_all_clients_connect(&hosts, 2);
    hosts.run(
        2,
        &format!("curl -sS --cacert /srv/old.crt https://{}", console(2)),
    );
}

#[test]
fn s3_and_the_console_serve_a_public_name_on_port_443() {
    publish(&Hosts::new(2));
}

#[test]
#[ignore = "needs systemd and cgroups: make soak"]
fn the_units_may_listen_on_port_443() {
    publish(&Hosts::with_init(2, Init::Systemd));
}

fn publish(hosts: &Hosts) {
    for host in [1, 2] {
        hosts.run(host, &format!("ip address add 192.0.2.1{host} dev lo"));
    }
    let curl = |host: usize, roots: &str| {
        format!("curl -sS --cacert {roots} --connect-to ::192.0.2.1{host}:")
    };
    let s3 = |host, roots| {
        format!(
            "{} -i https://s3.example.com | grep x-amz-request-id",
            curl(host, roots)
        )
    };
    hosts.refuses(1, "ozone init --public-name https://s3", "NAME[:PORT]");
    hosts.refuses(1, "ozone init --public-address 192.0.2.9", "cannot listen");
    hosts.run(
        1,
        "ozone init --public-name first.example.com --public-address 0.0.0.0",
    );
    let first = format!("{} https://first.example.com:9888", curl(1, CA));
    hosts.run(1, &first);

    hosts.run(1, &https_page("A public name and address"));
    hosts.run(1, &s3(1, CA));
    hosts.refuses(1, &first, "subject name");
    hosts.refuses(
        1,
        "ozone host publish --console-name c.example.com:443",
        "both need",
    );
    assert_web_is_separate(hosts, 1, "/var/lib/ozone");
    let command = hosts.run(1, "ozone host token gateway");
    hosts.run(
        2,
        &format!("{} --public-address 192.0.2.12", command.trim()),
    );
    hosts.run(2, &s3(2, CA));
    hosts.refuses(2, "ozone host publish --public-name other", "on a manager");
    hosts.refuses(
        1,
        "ozone admin cert revoke --host s3.example.com --dry-run",
        "no certificate",
    );
    assert_users_see_the_public_name(hosts);

    let install = format!(
        "{SITE_CERTIFICATE}\n{}",
        https_page("With your own certificate")
    );
    let processes = [(); 2].map(|()| {
        hosts.run(1, &install);
        hosts.eventually(1, &s3(1, "/srv/fullchain.pem"));
        hosts.run(1, "pgrep -f '^[^ ]*ozone s3g$'")
    });
    assert_eq!(processes[0], processes[1], "a renewal restarts nothing");
    hosts.eventually(1, &from_go(1));
    for line in [
        "ozone host publish --public-name other",
        "ozone config set ozone.web.public.s3.name=other",
        "ozone config set ozone.web.public.console.name=other",
    ] {
        hosts.refuses(1, line, "not valid for other");
    }

    hosts.run(1, "ozone host publish --reset --public-name other:443");
    hosts.refuses(1, &s3(1, CA), "Failed to connect");
    hosts.eventually(2, &format!("{} https://other", curl(2, CA)));
}

fn assert_users_see_the_public_name(hosts: &Hosts) {
    let key = hosts.run(1, &page("First steps"));
    hosts.run(
        1,
        "ozone user add ann --no-certificate | grep ' https://s3.example.com *$'",
    );
    hosts.run(
        1,
        "touch /srv/empty; ozone sh key put s3v/work/file /srv/empty",
    );
    let share =
        r#"-H X-CSRF-Token:1 --json '{"action":"share","path":"/s3v/work/file","seconds":60}'"#;
    let reply = hosts.run(1, &format!(
        "{key}\ncurl -sS --cacert {CA} -u $awsAccessKey:$awsSecret {share} https://{}/api/v1/actions", console(1)));
    assert!(reply.contains("https://s3.example.com:9888"), "{reply}");
}
