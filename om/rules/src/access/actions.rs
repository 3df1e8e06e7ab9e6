//! The actions that a policy may name, in lower case and without `s3:`. They come from AWS's Service Authorization
//! Reference. The gateway refuses the operations that it does not implement, so a Deny of their actions holds too.

use ozone_proto::settings::SettingKind;

const ON_KEYS: &str = "\
    abortmultipartupload bypassgovernanceretention deleteobject deleteobjecttagging deleteobjectversion \
    deleteobjectversiontagging getobject getobjectacl getobjectattributes getobjectlegalhold getobjectretention \
    getobjecttagging getobjecttorrent getobjectversion getobjectversionacl getobjectversionattributes \
    getobjectversionforreplication getobjectversiontagging getobjectversiontorrent initiatereplication \
    listmultipartuploadparts objectowneroverridetobucketowner putobject putobjectacl putobjectlegalhold \
    putobjectretention putobjecttagging putobjectversionacl putobjectversiontagging replicatedelete replicateobject \
    replicatetags restoreobject";
const ON_BUCKETS: &str = "\
    createbucket deletebucket deletebucketpolicy deletebucketwebsite getaccelerateconfiguration \
    getanalyticsconfiguration getbucketacl getbucketcors getbucketlocation getbucketlogging getbucketnotification \
    getbucketobjectlockconfiguration getbucketownershipcontrols getbucketpolicy getbucketpolicystatus \
    getbucketpublicaccessblock getbucketrequestpayment getbuckettagging getbucketversioning getbucketwebsite \
    getencryptionconfiguration getintelligenttieringconfiguration getinventoryconfiguration \
    getlifecycleconfiguration getmetricsconfiguration getreplicationconfiguration listbucket \
    listbucketmultipartuploads listbucketversions putaccelerateconfiguration putanalyticsconfiguration putbucketacl \
    putbucketcors putbucketlogging putbucketnotification putbucketobjectlockconfiguration putbucketownershipcontrols \
    putbucketpolicy putbucketpublicaccessblock putbucketrequestpayment putbuckettagging putbucketversioning \
    putbucketwebsite putencryptionconfiguration putintelligenttieringconfiguration putinventoryconfiguration \
    putlifecycleconfiguration putmetricsconfiguration putreplicationconfiguration";

pub const READ_TAGS: &str = "getobjecttagging";
pub const WRITE_TAGS: &str = "putobjecttagging";

/// The kind of resource to which an action applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Account,
    Bucket,
    Key,
}

pub(super) fn all() -> impl Iterator<Item = (&'static str, Scope)> {
    let lists = [
        ("listallmybuckets", Scope::Account),
        (ON_BUCKETS, Scope::Bucket),
        (ON_KEYS, Scope::Key),
    ];
    lists
        .into_iter()
        .flat_map(|(names, scope)| names.split(' ').map(move |name| (name, scope)))
}

/// Returns the action that takes the place of `action` in a request that names a version.
pub(super) fn of_version(action: &str) -> &str {
    match action {
        "getobject" => "getobjectversion",
        "deleteobject" => "deleteobjectversion",
        "getobjectacl" => "getobjectversionacl",
        "putobjectacl" => "putobjectversionacl",
        "getobjectattributes" => "getobjectversionattributes",
        READ_TAGS => "getobjectversiontagging",
        WRITE_TAGS => "putobjectversiontagging",
        "deleteobjecttagging" => "deleteobjectversiontagging",
        other => other,
    }
}

/// Returns the action that reads a setting, and the one that changes or removes it.
pub fn of_setting(kind: SettingKind) -> Option<(&'static str, &'static str)> {
    Some(match kind {
        SettingKind::Unknown | SettingKind::SnapshotSchedule => return None,
        SettingKind::Journal | SettingKind::Undelete => return None,
        SettingKind::Versioning => ("getbucketversioning", "putbucketversioning"),
        SettingKind::ObjectLock => (
            "getbucketobjectlockconfiguration",
            "putbucketobjectlockconfiguration",
        ),
        SettingKind::Lifecycle => ("getlifecycleconfiguration", "putlifecycleconfiguration"),
        SettingKind::Encryption => ("getencryptionconfiguration", "putencryptionconfiguration"),
        SettingKind::Cors => ("getbucketcors", "putbucketcors"),
        SettingKind::Notifications => ("getbucketnotification", "putbucketnotification"),
        SettingKind::Tags => ("getbuckettagging", "putbuckettagging"),
        SettingKind::PublicAccessBlock => {
            ("getbucketpublicaccessblock", "putbucketpublicaccessblock")
        }
        SettingKind::Ownership => ("getbucketownershipcontrols", "putbucketownershipcontrols"),
    })
}

/// Returns whether only a Deny can refuse the action. Clients ask for these constants before any other request.
pub(super) fn needs_no_grant(action: &str) -> bool {
    matches!(action, "getbucketlocation" | "getbucketversioning")
}
