//! The memory limit of the process's control group, in version 1 or 2.

use std::fs;
use std::path::Path;

/// Version 1 shows no limit as a number near 2^63.
const NO_LIMIT: u64 = 1 << 62;

/// The memory that the process may use (bytes). Each value is the minimum over its group and that group's ancestors.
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

    /// `root` is the mount point of the control groups, and `groups` is the text of `/proc/self/cgroup`.
    fn read_in(root: &Path, groups: &str) -> Option<Self> {
        // Version 1 has a hierarchy for each controller. Version 2 has only one, whose line names no controller.
        let (root, path) = match group_path(groups, "memory") {
            Some(path) => (root.join("memory"), path),
            None => (root.to_owned(), group_path(groups, "")?),
        };

        // A container may have its own group at the root, and no folders for the rest of the path.
        let limited_groups = path.ancestors().filter_map(|group| Self::of_group(&root.join(group)));
        limited_groups.reduce(|inner, outer| Self {
            limit: inner.limit.min(outer.limit),
            available: inner.available.min(outer.available),
        })
    }

    /// Reads the memory of one group. Returns `None` if the group has no limit, or its files cannot be read.
    fn of_group(folder: &Path) -> Option<Self> {
        let stat = fs::read_to_string(folder.join("memory.stat")).unwrap_or_default();

        // The first name of each value is that of version 2, and the second that of version 1.
        let limit = read_number(folder, "memory.max").or_else(|| stat_field(&stat, "hierarchical_memory_limit"))?;
        if limit >= NO_LIMIT {
            return None;
        }
        let used_bytes =
            read_number(folder, "memory.current").or_else(|| read_number(folder, "memory.usage_in_bytes"))?;

        let page_cache_bytes = stat_total(&stat, "active_file") + stat_total(&stat, "inactive_file");
        let unreclaimable_bytes = used_bytes.saturating_sub(page_cache_bytes);
        Some(Self { limit, available: limit.saturating_sub(unreclaimable_bytes) })
    }
}

fn read_number(folder: &Path, file: &str) -> Option<u64> {
    let text = fs::read_to_string(folder.join(file)).ok()?;
    text.trim().parse().ok()
}

/// Finds a value in the text of `memory.stat`, whose lines are `name value`.
fn stat_field(stat: &str, name: &str) -> Option<u64> {
    stat.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

/// A value of `memory.stat` that includes the group's descendants. Only version 1 needs the prefix `total_` for that.
fn stat_total(stat: &str, name: &str) -> u64 {
    stat_field(stat, &format!("total_{name}")).or_else(|| stat_field(stat, name)).unwrap_or(0)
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
