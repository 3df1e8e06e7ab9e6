//! The host names that a file from `ozone admin cert join` can have certified.

use ozone_security::credentials::Credentials;
use ozone_security::identity::Role;
use ozone_security::settings::local_hostname;
use ozone_security::signer::{CertificateSpec, Signer};

use crate::secure;

#[tokio::test]
async fn a_join_file_yields_only_the_names_of_its_caller_and_those_that_it_lists() {
    const OTHER: &str = "192.0.2.7";
    let cluster = secure::start(0);
    let scm = cluster.property("ozone.scm.security.service.address");
    let (signer, own) = (Signer::new(vec![scm.to_owned()]), local_hostname());
    let file = secure::path(&cluster, "other-join.pem");
    for (options, allows_other) in [
        (&[][..], false),
        (&["--host=192.0.2.8"], false),
        (&["--host=192.0.2.8,192.0.2.7"], true),
        (&["--host=*"], true),
    ] {
        cluster.succeed(&[&["admin", "cert", "join", &file], options].concat());
        let identity = secure::identity(Credentials::load_bundle(file.as_ref()).unwrap());
        for (host, is_allowed) in [("127.0.0.2", true), (&own, true), (OTHER, allows_other)] {
            let wanted = CertificateSpec {
                role: Role::Datanode,
                id: format!("{:08x}-0000-0000-0000-000000000000", rand::random::<u32>()),
                hosts: vec!["127.0.0.1".to_owned(), host.to_owned()],
                valid: None,
            };
            let refusal = signer.sign(&wanted, identity.clone()).await.err();
            let refusal = refusal.map(|it| it.to_string());
            assert_eq!(
                refusal.is_none(),
                is_allowed,
                "{options:?}, {host}: {refusal:?}"
            );
            assert!(refusal.is_none_or(|it| it.contains("--host 192.0.2.7")));
        }
    }
}
