//! The memory limit of this process's cgroup, in versions 1 and 2.
//!
//! `/proc/self/cgroup` names the cgroup, and `/proc/self/mountinfo` says where which part of its
//! hierarchy is mounted:
//!
//! | where the node runs | its cgroup | root of the mount | its directory |
//! |---|---|---|---|
//! | systemd | `/system.slice/a.service` | `/` | below the mount point |
//! | a container with a cgroup namespace | `/` | `/` | the mount point |
//! | a container without one | `/docker/1f` | `/docker/1f` | the mount point |
//!
//! Invariant: the result is the lowest limit of the cgroup and its ancestors, and never that of
//! another cgroup. Version 2 does not tell the limits of ancestors above the mount. Not here: CPU
//! quotas, which `available_parallelism` reads.

use std::path::{Component, Path, PathBuf};

/// Version 1 writes "no limit" as the largest multiple of the page size below 2^63.
const UNLIMITED: u64 = 1 << 62;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Version {
    V1,
    V2,
}

/// A mounted part of a cgroup hierarchy.
#[derive(Debug)]
struct Mount {
    version: Version,
    /// The cgroup that appears at the mount point.
    root: PathBuf,
    point: PathBuf,
}

/// The limit in bytes, or `None` if there is none. `read` gives the text of a file that exists.
pub(crate) fn memory_limit(read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
    let own = read(Path::new("/proc/self/cgroup")).unwrap_or_else(|| "0::/".to_owned());
    let mountinfo = read(Path::new("/proc/self/mountinfo")).unwrap_or_default();
    let mounts: Vec<Mount> = mountinfo.lines().filter_map(Mount::parse).collect();
    let limits = own.lines().filter_map(membership).filter_map(|(version, cgroup)| {
        let mounts = mounts.iter().filter(|mount| mount.version == version);
        let listed = mounts.filter_map(|mount| mount.lowest_limit(cgroup, read)).min();
        // Sandboxes may show the files without listing their mount.
        listed.or_else(|| Mount::conventional(version).lowest_limit(cgroup, read))
    });
    limits.min().filter(|limit| *limit < UNLIMITED)
}

/// The cgroup in a line such as `4:memory:/a` or `0::/a`, if its hierarchy can limit memory.
fn membership(line: &str) -> Option<(Version, &Path)> {
    let (_number, rest) = line.split_once(':')?;
    let (controllers, path) = rest.split_once(':')?;
    let version = match controllers {
        "" => Version::V2,
        _ if has_memory(controllers) => Version::V1,
        _ => return None,
    };
    Some((version, Path::new(path)))
}

fn has_memory(list: &str) -> bool {
    list.split(',').any(|name| name == "memory")
}

impl Mount {
    /// Reads a line such as `40 36 0:36 / /sys/fs/cgroup/memory rw shared:9 - cgroup cgroup
    /// rw,memory`.
    fn parse(line: &str) -> Option<Mount> {
        let (mount, filesystem) = line.split_once(" - ")?;
        let mut filesystem = filesystem.split(' ');
        let version = match (filesystem.next()?, filesystem.nth(1)?) {
            ("cgroup2", _) => Version::V2,
            ("cgroup", options) if has_memory(options) => Version::V1,
            _ => return None,
        };
        let mut paths = mount.split(' ').skip(3).map(unescaped);
        Some(Mount { version, root: paths.next()?, point: paths.next()? })
    }

    fn conventional(version: Version) -> Mount {
        let point = match version {
            Version::V1 => "/sys/fs/cgroup/memory",
            Version::V2 => "/sys/fs/cgroup",
        };
        Mount { version, root: "/".into(), point: point.into() }
    }

    /// The lowest limit of a cgroup and its ancestors in this mount. `None` if the mount has no
    /// limit files for them.
    fn lowest_limit(&self, cgroup: &Path, read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
        let below = cgroup.strip_prefix(&self.root).ok()?;
        // A cgroup outside of the namespace has `..` in its path, and the mount shows none of its
        // ancestors.
        if below.components().any(|part| part == Component::ParentDir) {
            return None;
        }
        let limits = below.ancestors().filter_map(|level| {
            let directory = self.point.join(level);
            let file = |name: &str| read(&directory.join(name));
            let bytes = |name: &str| bytes(&file(name)?);
            let limits = match self.version {
                // Above `memory.high` a process without swap is throttled until it stands still.
                Version::V2 => [bytes("memory.max"), bytes("memory.high")],
                // Old kernels can be told not to charge a cgroup for its descendants.
                Version::V1 if level != below && bytes("memory.use_hierarchy") == Some(0) => {
                    return None;
                }
                // The statistics also cover ancestors that a container cannot see.
                Version::V1 => {
                    let inherited = file("memory.stat").as_deref().and_then(hierarchical_limit);
                    [bytes("memory.limit_in_bytes"), inherited]
                }
            };
            limits.into_iter().flatten().min()
        });
        limits.min()
    }
}

fn bytes(text: &str) -> Option<u64> {
    if text.trim() == "max" { Some(u64::MAX) } else { text.trim().parse().ok() }
}

fn hierarchical_limit(stat: &str) -> Option<u64> {
    stat.lines().find_map(|line| bytes(line.strip_prefix("hierarchical_memory_limit ")?))
}

/// A path of `mountinfo`, in which the kernel writes four characters as octal escapes.
fn unescaped(path: &str) -> PathBuf {
    let path = path.replace(r"\040", " ").replace(r"\011", "\t").replace(r"\012", "\n");
    path.replace(r"\134", r"\").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2: &str = "30 23 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw,nsdelegate";
    const V1: &str = "37 36 0:33 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n\
                      40 36 0:36 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n\
                      46 36 0:42 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw";
    const NONE_V1: &str = "9223372036854771712\n";

    /// The limit on a machine with these files, whose relative paths begin at `/sys/fs/cgroup`.
    fn limit(own: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let proc = [("/proc/self/cgroup", own), ("/proc/self/mountinfo", mounts)];
        memory_limit(&|path| {
            let mut all = proc.iter().chain(files);
            let found = all.find(|(name, _)| Path::new("/sys/fs/cgroup").join(name) == path);
            found.map(|(_, text)| (*text).to_owned())
        })
    }

    #[test]
    fn in_version_2_the_lowest_limit_of_all_ancestors_counts() {
        let of = |slice, max, high| {
            let files = [
                ("a.slice/memory.max", slice),
                ("a.slice/b:c.service/memory.max", max),
                ("a.slice/b:c.service/memory.high", high),
                ("a.slice/other.service/memory.max", "1\n"),
            ];
            limit("0::/a.slice/b:c.service\n", V2, &files)
        };
        assert_eq!(of("max\n", "500\n", "max\n"), Some(500));
        assert_eq!(of("300\n", "500\n", "max\n"), Some(300));
        assert_eq!(of("max\n", "500\n", "400\n"), Some(400));
        assert_eq!(of("max\n", "max\n", "max\n"), None);
        // The controller need not be enabled for the node's own cgroup.
        assert_eq!(limit("0::/a/b/c\n", V2, &[("a/memory.max", "700\n")]), Some(700));
    }

    #[test]
    fn in_version_1_the_hierarchy_of_the_memory_controller_counts() {
        let of = |parent, hierarchy, own| {
            let files = [
                ("memory/memory.limit_in_bytes", NONE_V1),
                ("memory/a/memory.limit_in_bytes", parent),
                ("memory/a/memory.use_hierarchy", hierarchy),
                ("memory/a/b/memory.limit_in_bytes", own),
                ("memory/other/memory.limit_in_bytes", "1\n"),
            ];
            limit("4:memory:/a/b\n1:cpu:/other\n0::/other\n", V1, &files)
        };
        assert_eq!(of(NONE_V1, "1\n", "500\n"), Some(500));
        assert_eq!(of("300\n", "1\n", "500\n"), Some(300));
        assert_eq!(of("300\n", "0\n", "500\n"), Some(500));
        assert_eq!(of(NONE_V1, "1\n", NONE_V1), None);
    }

    #[test]
    fn a_container_has_its_cgroup_at_the_mount_point() {
        assert_eq!(limit("0::/\n", V2, &[("memory.max", "500\n")]), Some(500));
        let own = "4:cpu,memory:/docker/1f\n";
        let mount = "9 8 0:3 /docker/1f /sys/fs/cgroup/both ro - cgroup cgroup rw,cpu,memory";
        let files = [
            ("both/memory.limit_in_bytes", "500\n"),
            // The cgroup of a container inside this one.
            ("both/docker/memory.limit_in_bytes", "1\n"),
            ("both/memory.stat", "cache 0\nhierarchical_memory_limit 300\n"),
        ];
        assert_eq!(limit(own, mount, &files[..2]), Some(500));
        assert_eq!(limit(own, mount, &files), Some(300), "the limit of its pod");
    }

    #[test]
    fn mounts_are_found_anywhere_and_also_when_they_are_not_listed() {
        let mount = r"9 8 0:3 /a\134x2db /mnt/my\040groups rw - cgroup2 none rw";
        assert_eq!(limit(r"0::/a\x2db/c", mount, &[("/mnt/my groups/c/memory.max", "5")]), Some(5));
        assert_eq!(limit("0::/a\n", "", &[("a/memory.max", "5")]), Some(5));
        let files = [("memory/memory.limit_in_bytes", "5")];
        assert_eq!(limit("4:memory:/docker/1f\n", "", &files), Some(5));
        assert_eq!(memory_limit(&|_| None), None);
    }

    #[test]
    fn the_limit_of_a_namespace_that_the_process_has_left_does_not_count() {
        assert_eq!(limit("0::/../other\n", V2, &[("memory.max", "500\n")]), None);
    }
}
