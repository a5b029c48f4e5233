//! The limits on memory that Linux has: physical memory, resource limits and cgroups.

use std::{fs, path::Path};

use rustix::process::{Resource, getrlimit};

/// Returns the resident bytes of this process that the kernel cannot evict, unlike its code.
pub(crate) fn resident_memory() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    kibibytes(&status, "RssAnon:")
}

/// Returns the bytes of memory that this process may use.
pub fn memory_limit() -> Option<u64> {
    let read = |path: &Path| fs::read_to_string(path).ok();
    let limits = [Resource::As, Resource::Data].map(|it| getrlimit(it).current);
    let all = limits.into_iter().chain([physical(read), cgroup(read)]);
    all.flatten().min()
}

fn physical(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    kibibytes(&read(Path::new("/proc/meminfo"))?, "MemTotal:")
}

/// Returns the bytes of a field that is given in KiB.
fn kibibytes(text: &str, field: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(field))?;
    let kibibytes: u64 = line.split_whitespace().next()?.parse().ok()?;
    kibibytes.checked_mul(1024)
}

/// Returns the smallest limit of this process's cgroup and its ancestors. A container may see its
/// own cgroup at the root of the mount, which is the last ancestor.
fn cgroup(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let mut limits = Vec::new();
    for line in read(Path::new("/proc/self/cgroup"))?.lines() {
        let Some((controllers, path)) = line.split_once(':').and_then(|it| it.1.split_once(':'))
        else {
            continue;
        };
        let (mount, files): (_, &[&str]) = match controllers {
            "" => ("/sys/fs/cgroup", &["memory.max", "memory.high"]),
            _ if controllers.split(',').any(|it| it == "memory") => {
                ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
            }
            _ => continue,
        };
        for ancestor in Path::new(path.trim_start_matches('/')).ancestors() {
            let limit = |file| read(&Path::new(mount).join(ancestor).join(file));
            // The text `max` means that there is no limit.
            let texts = files.iter().filter_map(limit);
            limits.extend(texts.filter_map(|text| text.trim().parse::<u64>().ok()));
            limits.extend(limit(&"memory.stat").as_deref().and_then(inherited_limit));
        }
    }
    limits.into_iter().min()
}

/// Returns the limit that version 1 reports for all ancestors, including those that a container
/// cannot see.
fn inherited_limit(statistics: &str) -> Option<u64> {
    let mut lines = statistics.lines();
    let limit = lines.find_map(|line| line.strip_prefix("hierarchical_memory_limit "))?;
    limit.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(files: &[(&str, &str)]) -> Option<u64> {
        cgroup(|path| {
            let found = files.iter().find(|it| Path::new(it.0) == path);
            found.map(|it| it.1.to_owned())
        })
    }

    #[test]
    fn the_smallest_limit_of_all_ancestors_counts() {
        let service = [
            ("/proc/self/cgroup", "0::/a.slice/b.service\n"),
            ("/sys/fs/cgroup/a.slice/b.service/memory.max", "max\n"),
            ("/sys/fs/cgroup/a.slice/b.service/memory.high", "900\n"),
            ("/sys/fs/cgroup/a.slice/memory.max", "500\n"),
        ];
        assert_eq!(limit(&service), Some(500));
        assert_eq!(limit(&service[..3]), Some(900));
        assert_eq!(limit(&service[..2]), None);
    }

    #[test]
    fn the_limit_of_a_hidden_ancestor_counts() {
        let statistics = "rss 1\nhierarchical_memory_limit 512\nhierarchical_memsw_limit 9\n";
        let task = [
            ("/proc/self/cgroup", "4:memory:/task/container\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "9000\n"),
            ("/sys/fs/cgroup/memory/memory.stat", statistics),
        ];
        assert_eq!(limit(&task), Some(512));
    }

    #[test]
    fn a_container_finds_its_limit_at_the_root_of_the_mount() {
        let version_1 = [
            ("/proc/self/cgroup", "3:cpu:/x\n2:memory:/docker/abc\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "700\n"),
        ];
        assert_eq!(limit(&version_1), Some(700));
        let version_2 = [
            ("/proc/self/cgroup", "0::/\n"),
            ("/sys/fs/cgroup/memory.max", "600\n"),
        ];
        assert_eq!(limit(&version_2), Some(600));
    }
}
