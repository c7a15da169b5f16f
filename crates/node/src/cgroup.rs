//! Reads the memory limit of the process's control group. Systems other than Linux have no such files, and no limit.

use std::fs;
use std::path::Path;

/// Version 1 writes a number near 2^63 for a group without a limit.
const UNLIMITED: u64 = 1 << 60;
/// The files that state a limit, each with the text before the number. Above `memory.high`, the kernel throttles.
const VERSION_2: [(&str, &str); 2] = [("memory.max", ""), ("memory.high", "")];
/// The hierarchical limit includes the ancestors that a container cannot see.
const VERSION_1: [(&str, &str); 2] = [("memory.limit_in_bytes", ""), ("memory.stat", "hierarchical_memory_limit ")];

/// The lowest limit of the process's group and its ancestors, in bytes.
pub(crate) fn limit() -> Option<u64> {
    limit_of(&read_file(Path::new("/proc/self/cgroup"))?, read_file)
}

#[cfg(test)]
thread_local! {
    /// The directory that a test has in place of the root of the file system.
    pub(crate) static ROOT: std::cell::RefCell<std::path::PathBuf> = std::cell::RefCell::new("/".into());
}

fn read_file(path: &Path) -> Option<String> {
    #[cfg(test)]
    let path = ROOT.with_borrow(|root| root.join(path.strip_prefix("/").unwrap()));
    fs::read_to_string(path).ok()
}

/// A container may see its own group as the root and still read the host's path, so missing levels are skipped.
fn limit_of(groups: &str, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let limit_in_hierarchy = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (root, files) = match controllers {
            "" => ("/sys/fs/cgroup", VERSION_2),
            _ if controllers.split(',').any(|it| it == "memory") => ("/sys/fs/cgroup/memory", VERSION_1),
            _ => return None,
        };
        let levels = Path::new(group.trim_start_matches('/')).ancestors();
        let stated = |level: &Path, (file, label): (&str, &str)| {
            let text = read(&Path::new(root).join(level).join(file))?;
            text.lines().find_map(|line| line.strip_prefix(label)?.trim().parse::<u64>().ok())
        };
        levels.flat_map(|level| files.map(|file| stated(level, file))).flatten().min()
    };
    groups.lines().filter_map(limit_in_hierarchy).min().filter(|limit| *limit < UNLIMITED)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let is_at = |name: &str, path: &Path| Path::new("/sys/fs/cgroup").join(name) == path;
        limit_of(groups, |path| files.iter().find(|(name, _)| is_at(name, path)).map(|(_, text)| format!("{text}\n")))
    }

    #[test]
    fn throttling_and_hidden_ancestors_are_limits() {
        for (max, high, lowest) in [("max", "600", 600), ("700", "600", 600), ("500", "600", 500), ("500", "max", 500)]
        {
            assert_eq!(limit("0::/a/b\n", &[("a/b/memory.max", max), ("a/memory.high", high)]), Some(lowest));
        }
        let own = ("memory/memory.limit_in_bytes", "9223372036854771712");
        let stat = ("memory/memory.stat", "cache 1\nhierarchical_memory_limit 400\nhierarchical_memsw_limit 800");
        assert_eq!(limit("4:memory:/ecs/task/1\n", &[own, stat]), Some(400));
    }

    #[test]
    fn the_lowest_limit_on_the_way_to_the_root_counts() {
        assert_eq!(limit("0::/\n", &[("memory.max", "1000")]), Some(1_000));
        assert_eq!(limit("0::/a/b\n", &[("a/b/memory.max", "max"), ("a/memory.max", "700")]), Some(700));
        assert_eq!(limit("0::/a\n", &[("a/memory.max", "max")]), None);
        let version_1 = "5:cpu:/other\n4:memory:/docker/1\n0::/\n";
        assert_eq!(limit(version_1, &[("memory/memory.limit_in_bytes", "500")]), Some(500));
        assert_eq!(limit(version_1, &[("memory/docker/1/memory.limit_in_bytes", "9223372036854771712")]), None);
    }
}
