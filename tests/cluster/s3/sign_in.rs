//! The exchange of tokens for keys. The steps are in `tests/s3/sign_in.py` and `sign_in_programs.py`.

use ozone_tests::cluster::binary;
use ozone_tests::s3::Gateway;
use ozone_tests::{DaemonOptions, Daemons};

pub(crate) fn options() -> DaemonOptions {
    DaemonOptions {
        properties: vec![
            ("ozone.acl.enabled", "true"),
            ("ozone.audit.dir", "{dir}/audit"),
            ("ozone.audit.format", "JSON"),
            // SCM then stores settings.
            ("ozone.host.members.file", "members.xml"),
        ],
        ..DaemonOptions::single_replica()
    }
}

pub(crate) fn start() -> (Daemons, Gateway) {
    let cluster = Daemons::with_oms(options(), 1);
    let gateway = Gateway::start(&cluster, "root");
    (cluster, gateway)
}

pub(crate) fn run(cluster: &Daemons, gateway: &Gateway, script: &str, arguments: &[&str]) {
    let paths = [binary(), cluster.site_file(), cluster.dir().to_owned()];
    let paths = paths.each_ref().map(|it| it.to_str().unwrap());
    gateway
        .s3
        .script_with(script, &[&paths, arguments].concat());
}

pub(crate) fn run_alone(step: &str) {
    let (cluster, gateway) = start();
    run(&cluster, &gateway, "sign_in.py", &[step]);
}

#[test]
fn a_token_with_a_wrong_issuer_audience_algorithm_signature_or_date_is_refused_and_audited() {
    run_alone("tokens");
}
