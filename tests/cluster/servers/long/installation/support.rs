//! The report of an installed host.

use super::installed;

#[test]
fn a_bundle_in_an_outage_has_findings_and_logs_and_no_key_or_token() {
    let (hosts, _) = installed(3);
    hosts.run(
        1,
        r"cd /srv
          ozone host token client >leak
          ozone user add ann >>leak
          cat ann.pem /var/lib/ozone/credentials/admin.pem >>leak
          grep -oE '[A-Za-z0-9+/_-]{40,}' leak >secrets
          (cat leak; echo the last line) >>/var/lib/ozone/log/om.log
          kill -STOP $(pgrep -P $(cat /var/lib/ozone/run/scm.pid))",
    );
    for host in [2, 3] {
        hosts.run(host, "ozone host stop om scm");
    }
    hosts.eventually(1, "(ozone doctor || true) | grep 'No OM leads'");
    let report = hosts.run(
        1,
        "cd /srv; ozone doctor --bundle >&2; cat ozone-report-*.txt",
    );
    for secret in hosts.run(1, "cat /srv/secrets").lines() {
        assert!(!report.contains(secret), "{secret}");
    }
    for part in [
        "No OM leads",
        "Next:   ozone host start om",
        "# TYPE",
        "the last line",
        "log/s3g.log",
        "[not finished after",
    ] {
        assert!(report.contains(part), "no {part} in {report}");
    }
}
