//! The keys of Apache Ozone and Hadoop that restrict access there, and have no effect here. Unlike other
//! [ignored](super::ignored) keys, they are refused unless their value restricts nothing.

use super::Config;
use super::error::{ConfigError, Source};

const USE_ACLS: &str = "use ACLs or a bucket policy (docs/guide/permissions.md)";
const USE_PROXY: &str = "put a proxy in front of the HTTP ports (docs/operations/security.md)";
const USE_ADDRESS: &str = "name the host in the address of the server";
const USE_DISKS: &str = "encrypt the disks of the servers";
const NATIVE_AUTHORIZERS: &[&str] = &[
    "org.apache.hadoop.ozone.security.acl.OzoneNativeAuthorizer",
    "org.apache.hadoop.ozone.security.acl.OzoneAccessAuthorizer",
];

/// The end of a key, its harmless values besides the empty one, and the remedy.
#[rustfmt::skip]
const RESTRICTIONS: &[(&str, &[&str], &str)] = &[
    (".blacklist.groups", &[], USE_ACLS),
    (".blacklist.users", &[], USE_ACLS),
    (".protocol.acl", &["*"], USE_ACLS),
    ("ozone.acl.authorizer.class", NATIVE_AUTHORIZERS, USE_ACLS),
    ("ozone.om.multitenancy.enabled", &["false"], USE_ACLS),
    ("ozone.om.group.rights", &["ALL", "READ,LIST"], USE_ACLS),
    ("ozone.om.user.rights", &["ALL"], USE_ACLS),
    ("ozone.om.volume.listall.allowed", &["true"], "keep secrets out of the names of volumes"),
    // Ozone's defaults only protect its OM from overload, and generated site files hold them.
    ("ozone.om.max.buckets", &["100000"], "limit the buckets of each volume with ozone sh volume setquota --namespace-quota"),
    ("ozone.om.user.max.volume", &["1024"], "only administrators create volumes, unless ozone.acl.enabled is false"),
    ("fs.permissions.umask-mode", &["022", "0022", "002", "0002", "000", "0000"], USE_ACLS),
    ("hadoop.security.auth_to_local", &["DEFAULT"], "put the rules into krb5.conf on the hosts of SCM, the OM and HttpFS"),
    ("ozone.secret.s3.store.provider", &["org.apache.hadoop.ozone.om.s3.LocalS3StoreProvider"], USE_DISKS),
    ("ozone.security.crypto.compliance.mode", &["unrestricted"], "check the algorithms in docs/operations/security.md"),
    (".permissions", &["755", "775", "777"], "set the mode of the directory with chmod"),
    ("ozone.http.policy", &["HTTP_ONLY", "HTTP_AND_HTTPS"], "set ozone.web.tls.enabled, and put a proxy in front of the ports for metrics (docs/operations/security.md)"),
    ("ozone.http.filter.initializers", &[], USE_PROXY),
    ("ozone.https.client.need-auth", &["false"], USE_PROXY),
    ("ozone.security.http.kerberos.enabled", &["false"], USE_PROXY),
    (".http.auth.type", &["simple"], USE_PROXY),
    ("hadoop.http.authentication.type", &["simple"], USE_PROXY),
    ("hdds.prometheus.endpoint.token", &[], USE_PROXY),
    ("hdds.prometheus.endpoint.enabled", &["true"], USE_PROXY),
    ("ozone.om.http.enabled", &["true"], USE_PROXY),
    ("ozone.recon.http.enabled", &["true"], USE_PROXY),
    ("ozone.s3g.webadmin.http.enabled", &["true"], "keep ozone.s3g.webadmin.http-address on loopback"),
    ("ozone.lifecycle.service.move.to.trash.enabled", &["false"], "keep expired keys with versioning or snapshots (docs/guide/s3.md)"),
    (".bind.host", &["0.0.0.0", "::"], USE_ADDRESS),
    (".http-bind-host", &["0.0.0.0", "::"], USE_ADDRESS),
    (".https-bind-host", &["0.0.0.0", "::"], USE_ADDRESS),
];
/// The restrictions that a client would enforce. The others stop only servers.
const CLIENT_KEYS: [&str; 2] = [
    "fs.permissions.umask-mode",
    "ozone.security.crypto.compliance.mode",
];
/// The prefixes of keys that restrict other systems, which may share the site file.
const OTHER_SYSTEMS: [&str; 4] = ["dfs.", "httpfs.", "mapreduce.", "yarn."];

impl Config {
    /// Refuses the keys that ask a server for a restriction that it does not enforce.
    pub fn check_for_server(&self) -> Result<(), ConfigError> {
        self.set
            .iter()
            .try_for_each(|(key, entry)| check(key, &entry.value, &entry.source))
    }
}

/// Like [`check`], for the keys that concern every process.
pub(super) fn check_for_client(key: &str, value: &str, source: &Source) -> Result<(), ConfigError> {
    if CLIENT_KEYS.contains(&key) {
        check(key, value, source)
    } else {
        Ok(())
    }
}

/// Refuses a value with which `key` asks for a restriction that nothing enforces.
fn check(key: &str, value: &str, source: &Source) -> Result<(), ConfigError> {
    let Some((_, harmless, remedy)) = RESTRICTIONS.iter().find(|(end, ..)| key.ends_with(end))
    else {
        return Ok(());
    };
    let compact = value.replace(char::is_whitespace, "");
    if compact.is_empty()
        || harmless.iter().any(|it| it.eq_ignore_ascii_case(&compact))
        || OTHER_SYSTEMS.iter().any(|prefix| key.starts_with(prefix))
    {
        return Ok(());
    }
    Err(ConfigError::Unenforced {
        key: key.to_owned(),
        from: source.clone(),
        remedy,
    })
}

#[cfg(test)]
mod tests {
    use crate::{Config, ConfigError};

    #[test]
    fn a_restriction_that_nothing_enforces_is_refused() {
        for (key, harmless, restrictive) in [
            ("ozone.read.blacklist.users", "", "gollum"),
            ("ozone.http.policy", "HTTP_ONLY", "HTTPS_ONLY"),
            ("ozone.om.group.rights", "READ, LIST", "NONE"),
            ("ozone.om.volume.listall.allowed", "true", "false"),
            ("hdds.security.client.scm.block.protocol.acl", "*", "om"),
            ("ozone.om.max.buckets", "100000", "10"),
            ("ozone.om.user.max.volume", "1024", "10"),
            ("ozone.recon.http.auth.type", "simple", "kerberos"),
            ("ozone.om.https-bind-host", "0.0.0.0", "10.0.0.1"),
            ("fs.permissions.umask-mode", "022", "077"),
            (
                "ozone.lifecycle.service.move.to.trash.enabled",
                "false",
                "true",
            ),
        ] {
            let serve =
                |value| Config::from_pairs([(key, value)]).and_then(|it| it.check_for_server());
            assert!(serve(harmless).is_ok(), "{key}");
            let refused = serve(restrictive);
            assert!(
                matches!(refused, Err(ConfigError::Unenforced { .. })),
                "{key}"
            );
        }
    }
}
