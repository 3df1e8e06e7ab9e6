//! `ofs://` and `swebhdfs://` across a rotation of the root, by the steps of docs/operations/security.md.

use std::fs;
use std::process::Command;

use ozone_tests::hadoop::{Endpoint, FileSystem};
use ozone_tests::java::{Jvm, webhdfs_client};
use ozone_tests::wait::wait_for;
use ozone_tests::webhdfs::HttpFs;

use super::assert_works;
use super::site::{OWNER, Site, TIMEOUT};

/// Starts a client whose new trust store `name` has the current roots.
fn swebhdfs(site: &Site, gateway: &HttpFs, name: &str) -> FileSystem {
    let [store, file] = [name, "root.crt"].map(|name| site.cluster.dir().join(name));
    let roots = site.cluster.succeed(&["admin", "cert", "root"]);
    for (alias, root) in roots
        .trim()
        .split_inclusive("END CERTIFICATE-----")
        .enumerate()
    {
        fs::write(&file, root.trim()).unwrap();
        let args =
            format!("-importcert -noprompt -storetype jks -storepass changeit -alias {alias}");
        let mut keytool = Command::new("keytool");
        keytool
            .args(args.split(' '))
            .arg("-file")
            .arg(&file)
            .arg("-keystore")
            .arg(&store);
        assert!(keytool.status().unwrap().success());
    }
    let trust = format!("-Djavax.net.ssl.trustStore={}", store.display());
    let endpoint = Endpoint::new(&format!("swebhdfs://{}", gateway.client.address));
    Jvm::start_with(webhdfs_client().arg(trust))
        .as_user(OWNER)
        .connect(&endpoint)
}

#[test]
#[ignore = "make conformance"]
fn ofs_and_swebhdfs_work_across_a_rotation_of_the_root() {
    let site = Site::start(1, &[("ozone.security.simple.networks", "127.0.0.0/8")]);
    let cluster = &site.cluster;
    let bundle = format!("{}/gateway.pem", cluster.dir().display());
    cluster.succeed(&["admin", "cert", "gateway", &bundle, "--host", "localhost"]);
    let mut command = cluster.command(&[
        "httpfs",
        "--set=ozone.web.tls.enabled=true",
        "--set=hadoop.security.authentication=simple",
        &format!("--set=ozone.security.client.certificate.file={bundle}"),
    ]);
    let gateway = HttpFs::start_with(cluster, &mut command);
    let jvm = site.jvm(1, &mut site.java("none"));
    let ofs = || {
        jvm.as_ugi(&site.login(&jvm, OWNER))
            .connect(&site.ofs("privacy"))
    };
    assert_works(&ofs(), "before");
    assert_works(&swebhdfs(&site, &gateway, "old.jks"), "before");

    cluster.succeed(&["admin", "cert", "rotate"]);
    // Clients get the roots from the OM.
    wait_for(TIMEOUT, || {
        let text = cluster.succeed(&["admin", "cert", "list", "--json"]);
        let list: serde_json::Value = serde_json::from_str(&text).unwrap();
        let mut all = list["certificates"].as_array().unwrap().iter();
        all.any(|it| it["role"] == "om" && it["oldRoot"] == false)
            .then_some(())
            .ok_or(text)
    });
    cluster.succeed(&["admin", "cert", "renew"]);
    let restarted = ofs();
    let web = swebhdfs(&site, &gateway, "both.jks");
    for fs in [&web, &restarted] {
        assert_works(fs, "during");
    }

    wait_for(TIMEOUT, || {
        let output = cluster.ozone(&["admin", "cert", "rotate", "--finish"]);
        output
            .status
            .success()
            .then_some(())
            .ok_or(format!("{output:?}"))
    });
    cluster.succeed(&["admin", "cert", "renew"]);
    for fs in [
        &web,
        &restarted,
        &swebhdfs(&site, &gateway, "new.jks"),
        &ofs(),
    ] {
        assert_works(fs, "after");
    }
}
