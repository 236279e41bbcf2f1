//! The memory limit of the process's control group, in version 1 or 2.

use std::fs;
use std::path::Path;

/// Version 1 shows no limit as a number near 2^63.
const NO_LIMIT: u64 = 1 << 62;

/// The smallest values of the group and those above it (bytes).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CgroupMemory {
    pub limit: u64,
    /// Includes the page cache, which the kernel frees before it kills a process.
    pub available: u64,
}

impl CgroupMemory {
    /// Returns `None` if there is no limit.
    pub fn read() -> Option<Self> {
        Self::read_in(Path::new("/sys/fs/cgroup"), &fs::read_to_string("/proc/self/cgroup").ok()?)
    }

    fn read_in(root: &Path, groups: &str) -> Option<Self> {
        // Version 1 has a hierarchy for each controller. Version 2 has only one, whose line names no controller.
        let (root, path) = match group_path(groups, "memory") {
            Some(path) => (root.join("memory"), path),
            None => (root.to_owned(), group_path(groups, "")?),
        };

        // A container may have its own group at the root, and no folders for the rest of the path.
        let limited = path.ancestors().filter_map(|group| Self::of_group(&root.join(group)));
        limited.reduce(|inner, outer| Self {
            limit: inner.limit.min(outer.limit),
            available: inner.available.min(outer.available),
        })
    }

    fn of_group(folder: &Path) -> Option<Self> {
        let number = |file: &str| fs::read_to_string(folder.join(file)).ok()?.trim().parse::<u64>().ok();
        let stat = fs::read_to_string(folder.join("memory.stat")).unwrap_or_default();
        let field = |name: &str| stat.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok());

        let limit = number("memory.max").or_else(|| field("hierarchical_memory_limit"))?;
        if limit >= NO_LIMIT {
            return None;
        }
        let used = number("memory.current").or_else(|| number("memory.usage_in_bytes"))?;

        let total = |name: &str| field(&format!("total_{name}")).or_else(|| field(name)).unwrap_or(0);
        let cache = total("active_file") + total("inactive_file");
        Some(Self { limit, available: limit.saturating_sub(used.saturating_sub(cache)) })
    }
}

/// Finds the process's group for a controller in `/proc/self/cgroup`, whose lines are `id:controllers:/path`.
fn group_path<'a>(groups: &'a str, controller: &str) -> Option<&'a Path> {
    groups.lines().find_map(|line| {
        let (_id, rest) = line.split_once(':')?;
        let (controllers, path) = rest.split_once(":/")?;
        controllers.split(',').any(|name| name == controller).then_some(Path::new(path))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(groups: &str, files: &[(&str, &str)]) -> Option<CgroupMemory> {
        let root = tempfile::tempdir().expect("a folder");
        for (name, text) in files {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().expect("below the root")).expect("made");
            fs::write(path, text).expect("written");
        }
        CgroupMemory::read_in(root.path(), groups)
    }

    #[test]
    fn version_2_follows_the_parents_and_counts_the_page_cache_as_available() {
        let files = |own, parent| {
            [
                ("a/b/memory.max", own),
                ("a/b/memory.current", "500\n"),
                ("a/b/memory.stat", "anon 100\nfile 400\nshmem 100\ninactive_file 200\nactive_file 100\n"),
                ("a/memory.max", parent),
                ("a/memory.current", "1900\n"),
            ]
        };
        let memory = |limit, available| Some(CgroupMemory { limit, available });
        assert_eq!(read("0::/a/b\n", &files("max\n", "max\n")), None);
        assert_eq!(read("0::/a/b\n", &files("1000\n", "max\n")), memory(1000, 800));
        assert_eq!(read("0::/a/b\n", &files("max\n", "2000\n")), memory(2000, 100));
        assert_eq!(read("0::/a/b\n", &files("1000\n", "2000\n")), memory(1000, 100));
        assert_eq!(read("0::/\n", &[("memory.max", "1000\n"), ("memory.current", "1001\n")]), memory(1000, 0));
    }

    #[test]
    fn version_1_is_read_on_a_host_and_in_a_container() {
        let groups = "5:cpu,cpuacct:/other\n4:memory:/docker/a:b\n0::/\n";
        for folder in ["memory/docker/a:b", "memory"] {
            let with_limit = |limit: u64| {
                let stat = format!(
                    "inactive_file 1\nactive_file 1\nhierarchical_memory_limit {limit}\ntotal_inactive_file 200\ntotal_active_file 100\n"
                );
                let usage = format!("{folder}/memory.usage_in_bytes");
                read(groups, &[(&format!("{folder}/memory.stat"), &stat), (&usage, "500\n")])
            };
            assert_eq!(with_limit(1000), Some(CgroupMemory { limit: 1000, available: 800 }));
            assert_eq!(with_limit(9_223_372_036_854_771_712), None);
        }
        assert_eq!(read(groups, &[]), None);
        assert_eq!(read("", &[]), None);
    }
}
