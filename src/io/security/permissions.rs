//! Which users may read a file with a secret, and the remedy when too many can or this process
//! cannot.
//!
//! | readable by | accepted |
//! |---|---|
//! | its owner | always |
//! | this process's user, through an ACL | always; systemd passes credentials in this way |
//! | a group | if the file belongs to root, as with `fsGroup` in Kubernetes |
//! | everyone | only in a secret volume of a container, which no other container sees |
//!
//! Invariant: an advised command can succeed on this file system, and leaves the file readable for
//! this process. Not here: reading the file (`private_file`).

use std::fs::{File, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::StatVfsMountFlags;
use rustix::process::{getegid, geteuid};

use ringdove_protocol::shell;

const ROOT: u32 = 0;
const GROUP_READ: u32 = 0o040;
const OTHERS_READ: u32 = 0o004;
/// The permission of the group, or of all other users, to write.
const SHARED_WRITE: u32 = 0o022;

/// The kind of file system that a file is on, which decides how its permissions can be changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mount {
    /// `chmod` works here.
    Writable,
    /// A secret volume of Kubernetes.
    Kubernetes,
    /// A read-only file system in memory, as Docker Swarm mounts secrets.
    ReadOnlyMemory,
    /// Another read-only file system.
    ReadOnly,
}

/// The permissions of a file, and the user of this process.
#[derive(Debug, Clone, Copy)]
pub(super) struct Permissions {
    mode: u32,
    owner: u32,
    group: u32,
    mount: Mount,
    /// Whether the group bits stand for an ACL that names only this process's user.
    is_acl_for_user: bool,
    user: u32,
    user_group: u32,
}

impl Permissions {
    /// The permissions of an open file, even if its path has been replaced since it was opened.
    pub(super) fn of_open(path: &Path, file: &File) -> std::io::Result<Self> {
        let permissions = Permissions::new(path, &file.metadata()?);
        Ok(Permissions { is_acl_for_user: has_acl_for(file, permissions.user), ..permissions })
    }

    fn new(path: &Path, metadata: &Metadata) -> Self {
        Permissions {
            mode: metadata.mode() & 0o777,
            owner: metadata.uid(),
            group: metadata.gid(),
            mount: mount_of(path),
            is_acl_for_user: false,
            user: geteuid().as_raw(),
            user_group: getegid().as_raw(),
        }
    }

    /// Whether the file may hold a secret.
    pub(super) fn are_private(&self) -> bool {
        let is_volume = matches!(self.mount, Mount::Kubernetes | Mount::ReadOnlyMemory);
        let readers = if is_volume && [ROOT, self.user].contains(&self.owner) {
            GROUP_READ | OTHERS_READ
        } else if self.owner == ROOT || self.is_acl_for_user {
            GROUP_READ
        } else {
            0
        };
        // On a read-only file system, a write permission has no effect.
        let writers = if self.mount == Mount::Writable { SHARED_WRITE } else { 0 };
        self.mode & (GROUP_READ | OTHERS_READ | writers) & !readers == 0
    }

    /// What other users can do with a file that is not private.
    fn exposure(&self) -> &'static str {
        match (self.mode & (GROUP_READ | OTHERS_READ) != 0, self.mode & SHARED_WRITE != 0) {
            (true, true) => "read and change",
            (false, true) => "change",
            (_, false) => "read",
        }
    }

    /// Advice on how to make the file private and readable for this process.
    fn remedy(&self, path: &Path) -> String {
        let Permissions { owner, group, user, user_group, .. } = *self;
        let file = shell::path(path);
        match self.mount {
            Mount::Kubernetes => {
                return format!(
                    "in the pod, set `defaultMode: 0440` for the secret's volume and \
                     `fsGroup: {user_group}` in its securityContext"
                );
            }
            Mount::ReadOnly | Mount::ReadOnlyMemory => {
                return format!(
                    "its file system is read-only, so give it mode 0400 and the owner {user} where \
                     it is mounted from (in Kubernetes, `defaultMode: 0440` and \
                     `fsGroup: {user_group}` do the same; in Docker Swarm, set `mode` and `uid`)"
                );
            }
            Mount::Writable => {}
        }
        // A group other than root's was chosen on purpose, and probably runs a node.
        let is_shared = owner == ROOT && group != ROOT && self.mode & GROUP_READ != 0;
        if is_shared && user == ROOT {
            return format!("type:\nchmod 640 {file}");
        }
        if owner == user || user == ROOT {
            return format!("type:\nchmod 600 {file}");
        }
        let share = format!("as root, type:\nchgrp {user_group} {file} && chmod 640 {file}");
        match (owner, is_shared && group != user_group) {
            (ROOT, false) => share,
            (ROOT, true) => {
                format!("unless group {group} needs the file, give it to this process: {share}")
            }
            _ => format!(
                "unless user {owner} needs the file, give it to this process: as root, type:\n\
                 chown {user} {file} && chmod 600 {file}"
            ),
        }
    }
}

/// The path to use in an advised command. It is absolute, because `doctor` shows a node's advice in
/// another working directory.
fn absolute_path(path: &Path) -> std::path::PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// What other users can do with a file that is not private, and the remedy.
pub(super) fn explain_exposed(path: &Path) -> (&'static str, String) {
    match path.metadata().map(|metadata| Permissions::new(path, &metadata)) {
        Ok(permissions) => (permissions.exposure(), permissions.remedy(&absolute_path(path))),
        Err(_) => ("read", format!("type:\nchmod 600 {}", shell::path(absolute_path(path)))),
    }
}

/// Why this process has no permission to open a file, and the remedy.
pub(super) fn explain_denied(path: &Path) -> (String, String) {
    let user = geteuid().as_raw();
    if let Ok(metadata) = path.metadata() {
        let permissions = Permissions::new(path, &metadata);
        let Permissions { mode, owner, group, .. } = permissions;
        let why = format!(
            "it belongs to user {owner} and group {group} with mode {mode:04o}, and this process \
             runs as user {user}"
        );
        return (why, permissions.remedy(&absolute_path(path)));
    }
    // The last directory that can be examined is the one that cannot be entered, unless a symbolic
    // link leads elsewhere.
    let closed = path.ancestors().find(|above| above.symlink_metadata().is_ok());
    let closed = match closed {
        Some(link) if link.is_symlink() => format!("the target of the link {}", link.display()),
        Some(directory) => format!("the directory {}", directory.display()),
        None => "a directory above it".to_owned(),
    };
    let remedy = "move the file to a directory that this user can enter, or let systemd pass it \
                  with LoadCredential=";
    (format!("user {user} has no access to {closed}"), remedy.to_owned())
}

fn mount_of(path: &Path) -> Mount {
    // The kubelet writes each version of a volume into a directory `..TIME`, and points the link
    // `..data` at it.
    let is_version = |directory: &Path| {
        let name = directory.file_name().unwrap_or_default().as_encoded_bytes();
        name.starts_with(b"..") && directory.with_file_name("..data").is_symlink()
    };
    if path.canonicalize().is_ok_and(|real| real.ancestors().skip(1).any(is_version)) {
        return Mount::Kubernetes;
    }
    let flags = rustix::fs::statvfs(path).map(|volume| volume.f_flag);
    match flags.is_ok_and(|flags| flags.contains(StatVfsMountFlags::RDONLY)) {
        true if is_in_memory(path) => Mount::ReadOnlyMemory,
        true => Mount::ReadOnly,
        false => Mount::Writable,
    }
}

#[cfg(target_os = "linux")]
fn is_in_memory(path: &Path) -> bool {
    const TMPFS_MAGIC: i128 = 0x0102_1994;
    rustix::fs::statfs(path).is_ok_and(|volume| i128::from(volume.f_type) == TMPFS_MAGIC)
}

#[cfg(not(target_os = "linux"))]
fn is_in_memory(_: &Path) -> bool {
    false
}

/// Whether a file has an ACL that grants nothing to any group, nor to any named user but `user`.
#[cfg(target_os = "linux")]
fn has_acl_for(file: &File, user: u32) -> bool {
    const VERSION: [u8; 4] = 2_u32.to_le_bytes();
    const NAMED_USER: u16 = 0x02;
    const OWNING_GROUP: u16 = 0x04;
    const NAMED_GROUP: u16 = 0x08;
    // An ACL that does not fit names more than one user.
    let mut acl = [0; 256];
    let read = rustix::fs::fgetxattr(file, "system.posix_acl_access", &mut acl[..]);
    let Some(entries) = read.ok().and_then(|len| acl[..len].strip_prefix(&VERSION)) else {
        return false;
    };
    entries.as_chunks::<8>().0.iter().all(|&[tag_low, tag_high, rights, _, a, b, c, d]| {
        match u16::from_le_bytes([tag_low, tag_high]) {
            NAMED_USER => rights == 0 || u32::from_le_bytes([a, b, c, d]) == user,
            OWNING_GROUP | NAMED_GROUP => rights == 0,
            // The mode repeats the entries of the owner, the mask and the other users.
            _ => true,
        }
    })
}

#[cfg(not(target_os = "linux"))]
fn has_acl_for(_: &File, _: u32) -> bool {
    false
}

/// Whether every user can read a file.
pub(super) fn is_readable_by_all(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| metadata.mode() & OTHERS_READ != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: u32 = 900;

    fn file(mode: u32, (owner, group): (u32, u32), mount: Mount, user: u32) -> Permissions {
        Permissions { mode, owner, group, mount, is_acl_for_user: false, user, user_group: user }
    }

    #[test]
    fn secrets_are_accepted_as_service_managers_and_containers_mount_them() {
        for user in [ROOT, NODE] {
            for (mode, owners, mount, accepted) in [
                (0o600, (NODE, NODE), Mount::Writable, true),
                (0o440, (ROOT, 1000), Mount::Writable, true),
                (0o640, (NODE, NODE), Mount::Writable, false),
                (0o660, (ROOT, NODE), Mount::Writable, false),
                (0o602, (NODE, NODE), Mount::Writable, false),
                (0o644, (ROOT, ROOT), Mount::Writable, false),
                (0o644, (ROOT, ROOT), Mount::ReadOnly, false),
                (0o644, (ROOT, NODE), Mount::Kubernetes, true),
                (0o444, (ROOT, ROOT), Mount::ReadOnlyMemory, true),
                (0o644, (77, 77), Mount::Kubernetes, false),
            ] {
                let permissions = file(mode, owners, mount, user);
                assert_eq!(permissions.are_private(), accepted, "{mode:o}: {permissions:?}");
            }
        }
    }

    #[test]
    fn the_remedy_locks_out_neither_this_process_nor_a_node() {
        let shared = "as root, type: chgrp 900 'a b' && chmod 640 'a b'";
        for (mode, owners, mount, user, advised) in [
            (0o644, (NODE, NODE), Mount::Writable, NODE, "type: chmod 600 'a b'"),
            (0o644, (ROOT, ROOT), Mount::Writable, ROOT, "type: chmod 600 'a b'"),
            (0o644, (ROOT, NODE), Mount::Writable, ROOT, "type: chmod 640 'a b'"),
            (0o644, (ROOT, ROOT), Mount::Writable, NODE, shared),
            (0o600, (ROOT, ROOT), Mount::Writable, NODE, shared),
            (0o640, (ROOT, 77), Mount::Writable, NODE, "unless group 77 needs the file"),
            (0o600, (77, 77), Mount::Writable, NODE, "unless user 77 needs the file"),
            (0o400, (ROOT, ROOT), Mount::Kubernetes, NODE, "in the pod, set `defaultMode: 0440`"),
            (0o644, (ROOT, ROOT), Mount::ReadOnly, NODE, "its file system is read-only"),
        ] {
            let remedy =
                file(mode, owners, mount, user).remedy(Path::new("a b")).replace('\n', " ");
            assert!(remedy.starts_with(advised), "{mode:o} {owners:?}: {remedy}");
            assert_eq!(remedy.contains("chmod"), mount == Mount::Writable, "{remedy}");
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    #[ignore = "needs a file system with ACLs"]
    fn an_acl_counts_only_if_it_names_no_other_reader() {
        let file = tempfile::tempfile().expect("a file");
        let has_acl_with = |named_user: u32, group_rights: u8| {
            let entries =
                [(1, 4, 0), (2, 4, named_user), (4, group_rights, 0), (16, 4, 0), (32, 0, 0)];
            let mut acl = vec![2, 0, 0, 0];
            for (tag, rights, id) in entries {
                acl.extend([tag, 0, rights, 0].into_iter().chain(id.to_le_bytes()));
            }
            let flags = rustix::fs::XattrFlags::empty();
            rustix::fs::fsetxattr(&file, "system.posix_acl_access", &acl, flags).expect("an ACL");
            has_acl_for(&file, NODE)
        };
        assert!(!has_acl_for(&file, NODE), "it has none yet");
        assert!(has_acl_with(NODE, 0));
        assert!(!has_acl_with(NODE + 1, 0) && !has_acl_with(NODE, 4));
    }
}
