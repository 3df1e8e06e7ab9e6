//! Encryption at rest with the Java client, and with Hadoop's KMS.

use std::fs;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use ozone_tests::blocks::BlockLocation;
use ozone_tests::content::{files_containing, write_durably};
use ozone_tests::corrupt::forge;
use ozone_tests::java::{Jvm, java};
use ozone_tests::kdc::Kdc;
use ozone_tests::ports::free_ports;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

const MARKER: &str = "personal data";

fn text(lines: usize) -> Vec<u8> {
    (0..lines)
        .flat_map(|n| format!("{MARKER} {n}\n").into_bytes())
        .collect()
}

#[test]
fn datanodes_encrypt_and_decrypt_for_the_java_client() {
    let cluster = Cluster::start(ClusterOptions {
        sets: vec!["ozone.scm.block.size=4MB".to_owned()],
        ..ClusterOptions::default()
    });
    cluster.sh("volume create vol");
    cluster.sh("bucket create -k ozone-default vol/safe");
    let (dir, content) = (cluster.mountpoint().join("vol/safe"), text(250_000));
    let ofs = Jvm::start().connect(&cluster.ofs().with_hsync());
    let stream = ofs.create("/vol/safe/java", false).unwrap();
    for end in [1001, 2002] {
        stream.write(&content[end - 1001..end]).unwrap();
        stream.hsync().unwrap();
        assert!(cluster.sh("key cat vol/safe/java").as_bytes() == &content[..end]);
    }
    stream.write(&content[2002..]).unwrap();
    stream.close().unwrap();
    assert!(fs::read(dir.join("java")).unwrap() == content);
    assert!(ofs.read("/vol/safe/java").unwrap() == content);
    for size in [700, 300_000] {
        write_durably(&dir.join(size.to_string()), &content[..size]).unwrap();
        assert!(ofs.read(&format!("/vol/safe/{size}")).unwrap() == content[..size]);
    }
    assert_eq!(files_containing(cluster.dir(), MARKER), [""; 0]);

    // A datanode verifies the tags of content from other interfaces.
    let block = &BlockLocation::parse_all(&cluster.sh("key info vol/safe/300000"))[0];
    let files = block.await_files(cluster.dir(), 3, block.offset + block.length);
    files
        .iter()
        .for_each(|file| forge(file, block.offset + 5000));
    assert!(ofs.read("/vol/safe/300000").is_err());
    forge(&files[0], block.offset + 5000);
    assert!(ofs.read("/vol/safe/300000").unwrap() == content[..300_000]);
}

struct Kms(Child);

impl Kms {
    /// Creates or rolls the key `team`, and serves it. Demands tickets if there is a `kdc`.
    fn start(dir: &Path, port: u16, kdc: Option<&Kdc>) -> Self {
        let store = format!("jceks://file@{}/keys.jceks", dir.display());
        let mut site = vec![
            ("hadoop.kms.key.provider.uri", store.clone()),
            ("hadoop.kms.http.host", "127.0.0.1".to_owned()),
            ("hadoop.kms.http.port", port.to_string()),
        ];
        let mut command = java("kms");
        if let Some(kdc) = kdc {
            let keytab = kdc.add("HTTP/localhost").display().to_string();
            site.extend([
                ("hadoop.kms.authentication.type", "kerberos".to_owned()),
                ("hadoop.kms.authentication.kerberos.keytab", keytab),
            ]);
            command.arg(format!(
                "-Djava.security.krb5.conf={}",
                kdc.settings_file().display()
            ));
        }
        write_site(&dir.join("core-site.xml"), &[]);
        write_site(&dir.join("kms-site.xml"), &site);
        let rights = [
            "default.key.acl.GENERATE_EEK",
            "default.key.acl.DECRYPT_EEK",
        ];
        write_site(
            &dir.join("kms-acls.xml"),
            &rights.map(|key| (key, "ozone".to_owned())),
        );
        command.args(["config", "log"].map(|kind| format!("-Dkms.{kind}.dir={}", dir.display())));
        command.args([
            "--add-opens=java.base/java.lang=ALL-UNNAMED",
            "Kms",
            &store,
            "team",
        ]);
        let kms = Self(
            command
                .env("HADOOP_CONF_DIR", dir)
                .stdin(Stdio::piped())
                .spawn()
                .unwrap(),
        );
        wait_for(Duration::from_secs(180), || {
            ozone_tests::http::get(port, "/kms/v1/keys/names")
        });
        kms
    }
}

impl Drop for Kms {
    fn drop(&mut self) {
        // This closes its input.
        let _ = self.0.wait();
    }
}

fn write_site(path: &Path, pairs: &[(&str, String)]) {
    let property = |(name, value): &(&str, String)| {
        format!("<property><name>{name}</name><value>{value}</value></property>")
    };
    let properties: String = pairs.iter().map(property).collect();
    fs::write(path, format!("<configuration>{properties}</configuration>")).unwrap();
}

#[test]
#[ignore = "needs the jars of `make conformance`"]
fn a_hadoop_kms_holds_and_rolls_the_master_keys() {
    let (dir, port, kdc) = (tempfile::tempdir().unwrap(), free_ports(1)[0], Kdc::start());
    let kms = Kms::start(dir.path(), port, None);
    let mut options = ClusterOptions::single_replica();
    options.environment = kdc.environment("ozone");
    options
        .environment
        .push(("KRB5_CLIENT_KTNAME", kdc.add("ozone")));
    // No server listens on the first host.
    options.sets.push(format!(
        "hadoop.security.key.provider.path=kms://http@127.0.0.2;localhost:{port}/kms"
    ));
    let mut cluster = Cluster::start(options);
    let restart = |cluster: &mut Cluster| {
        cluster.kill9();
        cluster.restart();
    };
    let refuses = |cluster: &Cluster, line: &str, reason: &str| {
        let refusal = cluster.sh_refused(line);
        assert!(refusal.contains(reason), "{refusal}");
    };
    cluster.sh("volume create vol");
    cluster.sh("bucket create -k team vol/safe");
    refuses(
        &cluster,
        "bucket create -k typo vol/other",
        "the KMS refuses",
    );
    drop(kms);
    let (cat, content) = ("key cat vol/safe/file", text(5000));
    write_durably(&cluster.mountpoint().join("vol/safe/file"), &content).unwrap();
    restart(&mut cluster);
    refuses(&cluster, cat, "the KMS does not answer");

    let kms = Kms::start(dir.path(), port, Some(&kdc));
    wait_for(Duration::from_secs(120), || {
        let output = cluster.ozone(&["sh", "key", "cat", "vol/safe/file"]);
        output
            .status
            .success()
            .then_some(())
            .ok_or(format!("{output:?}"))
    });
    assert!(
        cluster
            .succeed(&["admin", "encryption", "rotate"])
            .contains("KMS team@1")
    );
    restart(&mut cluster);
    assert!(cluster.sh(cat).as_bytes() == content);
    assert_eq!(files_containing(cluster.dir(), MARKER), [""; 0]);

    // Another key with the same name and version.
    drop(kms);
    fs::remove_file(dir.path().join("keys.jceks")).unwrap();
    drop(Kms::start(dir.path(), port, None));
    let _kms = Kms::start(dir.path(), port, None);
    restart(&mut cluster);
    refuses(&cluster, cat, "its master key is not in the KMS");
}
