//! The ways to use a volume that the driver supports.

use std::collections::HashMap;

use crate::error::{CsiError, Result};
use crate::wire::VolumeCapability;
use crate::wire::access_mode::Mode;

/// The attribute of a volume whose files take the `fsGroup` of a pod.
pub(crate) const APPLY_GROUP: &str = "applyFsGroup";

/// The options of `ozone mount` that a volume may have. The others would lead out of its bucket, give privileges on the
/// node, use the node's paths or ports, or hide the mount from pods. `soft` cannot hold while the driver restarts.
const MOUNT_OPTIONS: &str = "ro rw exec noexec nosuid nodev rights hard sync dirsync async direct_io ttl_ms \
                             relatime noatime dirty_mb cached_inodes read_ahead_mb threads busy_poll_us read";

/// A supported [`VolumeCapability`].
#[derive(Debug)]
pub(crate) struct Access {
    /// For `ozone mount`. They end with `ro` if the access mode allows no writer.
    pub(crate) options: Vec<String>,
    /// Whether only one node may mount the volume.
    pub(crate) is_exclusive: bool,
    /// The pod's `fsGroup`.
    pub(crate) group: Option<u32>,
}

impl Access {
    pub(crate) fn of(capability: Option<&VolumeCapability>) -> Result<Self> {
        let invalid = |message: String| Err(CsiError::Invalid(message));
        let capability = capability.ok_or_else(|| CsiError::missing("volume_capability"))?;
        let Some(mount) = &capability.mount else {
            return invalid("a bucket is no block device: use the volumeMode Filesystem".into());
        };
        if !["", "ozone"].contains(&mount.fs_type.as_str()) {
            let kind = &mount.fs_type;
            return invalid(format!("the fsType {kind} is not supported: omit it"));
        }
        let mut options = Vec::new();
        for option in mount.mount_flags.iter().flat_map(|list| list.split(',')) {
            let name = option.split('=').next().unwrap_or_default();
            if !MOUNT_OPTIONS.split(' ').any(|known| known == name) {
                return invalid(format!(
                    "a volume cannot have the mount option {option:?}: choose among {MOUNT_OPTIONS}"
                ));
            }
            options.push(option.to_owned());
        }
        let mode = capability.access_mode.unwrap_or_default().mode();
        match mode {
            Mode::SingleNodeWriter | Mode::MultiNodeMultiWriter => {}
            Mode::SingleNodeReaderOnly | Mode::MultiNodeReaderOnly => options.push("ro".into()),
            Mode::Unknown => {
                return invalid(
                    "this access mode is not supported: use ReadWriteMany, ReadOnlyMany or ReadWriteOnce".into(),
                );
            }
        }
        let group = match (
            mount.volume_mount_group.as_str(),
            mount.volume_mount_group.parse::<u32>(),
        ) {
            ("", _) => None,
            (_, Ok(gid)) => Some(gid),
            (text, Err(_)) => return invalid(format!("the fsGroup {text:?} must be a number")),
        };
        Ok(Self {
            options,
            is_exclusive: mode == Mode::SingleNodeWriter,
            group,
        })
    }

    pub(crate) fn is_read_only(&self) -> bool {
        has_read_only(&self.options)
    }

    /// Whether a mount with `options` gives this access. `ro` and `rw` may differ only for a pod that asks to read.
    pub(crate) fn fits(&self, options: &[String], only_reads: bool) -> bool {
        let is_shared = |it: &&String| *it != "ro" && *it != "rw";
        let own = self.options.iter().filter(is_shared);
        own.eq(options.iter().filter(is_shared))
            && (only_reads || self.is_read_only() == has_read_only(options))
    }
}

/// As in the mount, the later one of `ro` and `rw` counts.
fn has_read_only(options: &[String]) -> bool {
    let last = options.iter().rfind(|it| *it == "ro" || *it == "rw");
    last.is_some_and(|it| it == "ro")
}

/// Refuses all keys but `known`, and those of Kubernetes itself. `kind` is "parameter" or "attribute".
pub(crate) fn check_keys(
    kind: &str,
    pairs: &HashMap<String, String>,
    known: &[&str],
) -> Result<()> {
    const OF_KUBERNETES: [&str; 2] = ["csi.storage.k8s.io/", "storage.kubernetes.io/"];
    for key in pairs.keys() {
        if !known.contains(&key.as_str()) && !OF_KUBERNETES.iter().any(|it| key.starts_with(*it)) {
            return Err(CsiError::Invalid(format!(
                "the {kind} {key} is not supported: remove it"
            )));
        }
    }
    Ok(())
}

/// Checks the attributes of a volume, and returns the value of [`APPLY_GROUP`].
pub(crate) fn applies_group(attributes: &HashMap<String, String>) -> Result<bool> {
    check_keys("attribute", attributes, &[APPLY_GROUP])?;
    let value = attributes.get(APPLY_GROUP).map_or("false", String::as_str);
    value.parse().map_err(|_| {
        CsiError::Invalid(format!(
            "{APPLY_GROUP} must be true or false, not {value:?}"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{AccessMode, MountVolume};

    fn access(mode: Mode, flags: &str) -> Result<Access> {
        Access::of(Some(&VolumeCapability {
            mount: Some(MountVolume {
                mount_flags: vec![flags.to_owned()],
                ..MountVolume::default()
            }),
            access_mode: Some(AccessMode { mode: mode.into() }),
        }))
    }

    #[test]
    fn no_option_leaves_the_bucket_or_gives_privileges() {
        for flags in ["subdir=..", "sync,subdir=..", "suid", "dev", "cache_dir=/a"] {
            assert!(
                access(Mode::MultiNodeMultiWriter, flags).is_err(),
                "{flags}"
            );
        }
    }

    #[test]
    fn a_pod_gets_no_mount_that_lacks_its_options() {
        let wanted = access(Mode::MultiNodeReaderOnly, "noexec").unwrap();
        assert!(wanted.fits(&["noexec".to_owned()], true));
        assert!(!wanted.fits(&["ro".to_owned()], true));
    }

    #[test]
    fn a_writable_and_a_read_only_volume_share_no_mount() {
        let [writer, reader] = [Mode::MultiNodeMultiWriter, Mode::MultiNodeReaderOnly]
            .map(|it| access(it, "noexec").unwrap());
        assert!(!writer.fits(&reader.options, false));
        assert!(!reader.fits(&writer.options, false));
        assert!(writer.fits(&writer.options, false) && reader.fits(&reader.options, false));
    }

    #[test]
    fn no_option_overrides_a_read_only_mode() {
        assert!(
            access(Mode::MultiNodeReaderOnly, "rw")
                .unwrap()
                .is_read_only()
        );
        assert!(
            !access(Mode::MultiNodeMultiWriter, "ro,rw")
                .unwrap()
                .is_read_only()
        );
    }
}
