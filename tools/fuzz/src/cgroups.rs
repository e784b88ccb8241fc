//! The kernel's cgroup files. The input is `/proc/self/cgroup`, `mountinfo` and the content of all
//! other files, separated by zero bytes.

use ringdove::fuzzing::cgroup_memory_limit;

pub(crate) fn check(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let mut files = text.split('\0');
    let (own, mounts, other) = (files.next(), files.next(), files.next());
    let limit = cgroup_memory_limit(&|path| {
        let text = match path.to_str() {
            Some("/proc/self/cgroup") => own,
            Some("/proc/self/mountinfo") => mounts,
            _ => other,
        };
        text.map(str::to_owned)
    });
    if let Some(limit) = limit {
        assert!(other.is_some_and(|text| text.contains(&limit.to_string())), "no file has {limit}");
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let v2 = ["0::/a/b\n", r"30 23 0:26 /a /my\040groups rw - cgroup2 cgroup2 rw", "4096\n"];
    let mount = "40 36 0:36 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory";
    let v1 = ["4:memory:/a\n0::/\n", mount, "hierarchical_memory_limit 4096\n"];
    [v2, v1].map(|files| files.join("\0").into_bytes()).into()
}
