//! The resources that this process may use.

use std::path::Path;

use procfs::process::{LimitValue, Process};
use procfs::{Current, Meminfo, ProcessCGroup, ProcessCGroups};

const CGROUP_ROOT: &str = "/sys/fs/cgroup";

/// The resources from which a server sizes its database, and a mount its buffers.
#[derive(Debug, Clone, Copy)]
pub struct Machine {
    /// In bytes; 0 if unknown.
    pub memory: u64,
    pub cores: u64,
    /// The limit of open descriptors; 0 if unknown.
    pub descriptors: u64,
}

impl Machine {
    /// Reads the resources of the host, capped by the cgroups and the limits of this process.
    pub fn of_process() -> Self {
        let limits = Process::myself().and_then(|own| own.limits());
        Self {
            memory: memory(),
            cores: std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64),
            descriptors: limits.map_or(0, |limits| match limits.max_open_files.soft_limit {
                LimitValue::Value(limit) => limit,
                LimitValue::Unlimited => u64::MAX,
            }),
        }
    }
}

/// Returns the host's memory in bytes, capped by the limits of the process's cgroups; 0 if unknown.
fn memory() -> u64 {
    let host = Meminfo::current().map_or(0, |info| info.mem_total);
    let groups = Process::myself().and_then(|own| own.cgroups()).ok();
    let limit = groups.and_then(|groups| cgroup_limit(Path::new(CGROUP_ROOT), &groups));
    limit.map_or(host, |limit| limit.min(host))
}

/// Returns the lowest limit of the groups and their ancestors, such as `MemoryMax` of a systemd unit or its slice.
fn cgroup_limit(root: &Path, groups: &ProcessCGroups) -> Option<u64> {
    let limit_of = |group: &ProcessCGroup| {
        // Version 2 has one hierarchy, with the number 0.
        let (mount, file) = if group.hierarchy == 0 {
            (root.to_owned(), "memory.max")
        } else if group.controllers.iter().any(|name| name == "memory") {
            (root.join("memory"), "memory.limit_in_bytes")
        } else {
            return None;
        };
        let read = |dir: &Path| {
            let text = std::fs::read_to_string(mount.join(dir).join(file)).ok()?;
            text.trim().parse::<u64>().ok()
        };
        let own = Path::new(group.pathname.trim_start_matches('/'));
        own.ancestors().filter_map(read).min()
    };
    groups.0.iter().filter_map(limit_of).min()
}

#[cfg(test)]
mod tests {
    use procfs::FromBufRead;

    use super::*;

    const UNIT: &str = "0::/ozone.slice/om.service\n";
    const UNIT_MAX: &str = "ozone.slice/om.service/memory.max";
    const SLICE_MAX: &str = "ozone.slice/memory.max";

    fn limit_with(groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        for (name, value) in files {
            let path = root.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, format!("{value}\n")).unwrap();
        }
        let groups = ProcessCGroups::from_buf_read(groups.as_bytes()).unwrap();
        cgroup_limit(root.path(), &groups)
    }

    #[test]
    fn the_lowest_limit_of_a_unit_and_its_slice_applies() {
        let limit = |unit, slice| limit_with(UNIT, &[(UNIT_MAX, unit), (SLICE_MAX, slice)]);
        assert_eq!(limit("100", "max"), Some(100));
        assert_eq!(limit("100", "200"), Some(100));
        assert_eq!(limit("300", "200"), Some(200));
        assert_eq!(limit("max", "max"), None);
    }

    #[test]
    fn a_group_without_the_memory_controller_has_the_limit_of_its_parent() {
        assert_eq!(limit_with(UNIT, &[(SLICE_MAX, "200")]), Some(200));
    }

    #[test]
    fn a_container_finds_its_limit_at_the_root() {
        assert_eq!(limit_with("0::/\n", &[("memory.max", "100")]), Some(100));
        let files = [("memory/memory.limit_in_bytes", "100")];
        assert_eq!(limit_with("4:memory:/docker/1\n", &files), Some(100));
    }

    #[test]
    fn version_1_uses_the_group_of_the_memory_controller() {
        let files = [
            ("memory/a/memory.limit_in_bytes", "100"),
            ("memory/b/memory.limit_in_bytes", "200"),
        ];
        assert_eq!(
            limit_with("5:cpu:/a\n4:memory:/b\n0::/\n", &files),
            Some(200)
        );
    }
}
