//! `backup`, `verify` and `restore` as text and JSON.

use std::path::Path;

use ringdove_core::storage::{BackupSummary, CheckReport, Damage, Origin};
use ringdove_protocol::key::Key;
use ringdove_protocol::shell;
use serde::Serialize;

use super::words::{count, size, time};
use super::{JsonBytes, json_line};

/// The most keys that are listed for a damaged place.
const KEYS_SHOWN: usize = 10;

/// The origin of a backup, as JSON.
#[derive(Serialize)]
struct Source<'a> {
    node: &'a str,
    name: &'a str,
    cluster: Option<&'a str>,
    time: String,
}

impl<'a> Source<'a> {
    fn of(origin: &'a Origin) -> Self {
        let Origin { node, name, cluster, time: at } = origin;
        Source { node, name, cluster: cluster.as_deref(), time: time(*at) }
    }
}

/// The name of the node, or its ID if it has no name.
fn node_label(origin: &Origin) -> &str {
    if origin.name.is_empty() { &origin.node } else { &origin.name }
}

/// The command that restores a backup.
fn restore_command(dir: &Path, data: &Path) -> String {
    format!("ringdove restore {} --data {}", shell::path(dir), shell::path(data))
}

/// Explains what it means that a backup shares hard-linked files with its node.
const HARD_LINK_NOTE: &str = "\
Linked files are shared with the node. They keep what it deletes, and its space, until the backup is removed.
";

/// The report on a finished backup of the directory `data`, as text.
pub(crate) fn backed_up_text(done: &BackupSummary, data: &Path) -> String {
    let BackupSummary { dir, manifest, linked, copied } = done;
    let shares = if *linked > 0 { HARD_LINK_NOTE } else { "" };
    format!(
        "backup of {} in {}: {} linked, {} copied\n{shares}if the data directory is ever lost:  {}\n",
        node_label(&manifest.origin),
        dir.display(),
        size(*linked),
        size(*copied),
        restore_command(dir, data)
    )
}

/// The report on a finished backup of the directory `data`, as JSON.
pub(crate) fn backed_up_json(done: &BackupSummary, data: &Path) -> String {
    #[derive(Serialize)]
    struct Done<'a> {
        backup: String,
        backup_of: Source<'a>,
        linked_bytes: u64,
        copied_bytes: u64,
        next: String,
    }
    json_line(&Done {
        backup: done.dir.display().to_string(),
        backup_of: Source::of(&done.manifest.origin),
        linked_bytes: done.linked,
        copied_bytes: done.copied,
        next: restore_command(&done.dir, data),
    })
}

/// Explains what `verify` cannot detect in a directory without a manifest.
const NO_MANIFEST: &str = "\
It is a data directory and has no manifest, so a copy that lacks only writes since the node last started or stopped would pass, too.
";

/// The findings of `verify`, as text.
pub(crate) fn checked_text(checked: &CheckReport, dir: &Path) -> String {
    let mut text = String::new();
    for Damage { file, offset, why, keys } in &checked.damage {
        text.push_str(&format!("{file}, byte {offset}: {why}\n"));
        if keys.is_empty() {
            continue;
        }
        text.push_str(&format!("  {}:\n", count(keys.len() as u64, "key", "keys")));
        keys.iter().take(KEYS_SHOWN).for_each(|key| text.push_str(&format!("    {key}\n")));
        if keys.len() > KEYS_SHOWN {
            text.push_str("    …\n");
        }
    }
    if checked.damage.iter().any(|damage| !damage.keys.is_empty()) {
        text.push_str(
            "Only the keys whose names can still be read are listed. More may be lost.\n\
             The damage may also have changed a name.\n",
        );
    }
    if checked.damage.is_empty() {
        let keys = count(checked.keys, "key", "keys");
        let dir = dir.display();
        text.push_str(&match checked.manifest.as_ref().map(|manifest| &manifest.origin) {
            Some(origin) => format!(
                "{dir} is whole: {keys}, backup of {} from {}\n",
                node_label(origin),
                time(origin.time)
            ),
            None => format!("{dir} has no damage: {keys}\n{NO_MANIFEST}"),
        });
    }
    text
}

/// A damaged place, as JSON.
#[derive(Serialize)]
struct DamageJson<'a> {
    file: &'a str,
    offset: u64,
    why: &'a str,
    key_count: usize,
    /// The first few of the affected keys.
    keys: Vec<Name<'a>>,
}

/// A key as JSON. A key that is not UTF-8 is in `key_base64`.
#[derive(Serialize)]
struct Name<'a> {
    bucket: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
}

impl<'a> DamageJson<'a> {
    fn of(damage: &'a Damage) -> Self {
        let Damage { file, offset, why, keys } = damage;
        let name = |whole: &'a Key| {
            let (key, key_base64) = match JsonBytes::of(whole.key()) {
                JsonBytes::Text(text) => (Some(text), None),
                JsonBytes::Base64(text) => (None, Some(text)),
            };
            Name { bucket: whole.bucket(), key, key_base64 }
        };
        let names = keys.iter().take(KEYS_SHOWN).map(name).collect();
        DamageJson { file, offset: *offset, why, key_count: keys.len(), keys: names }
    }
}

/// The findings of `verify`, as JSON.
pub(crate) fn checked_json(checked: &CheckReport, dir: &Path) -> String {
    #[derive(Serialize)]
    struct Found<'a> {
        directory: String,
        whole: bool,
        keys: u64,
        backup_of: Option<Source<'a>>,
        damage: Vec<DamageJson<'a>>,
    }
    json_line(&Found {
        directory: dir.display().to_string(),
        whole: checked.damage.is_empty(),
        keys: checked.keys,
        backup_of: checked.manifest.as_ref().map(|manifest| Source::of(&manifest.origin)),
        damage: checked.damage.iter().map(DamageJson::of).collect(),
    })
}

/// Says which token revocations a restore undoes, and which it keeps. The text is conditional,
/// because a backup does not record whether its cluster has a secret.
fn revocations_text(checked: &CheckReport, revoked: &[String], when: &str) -> String {
    let made = checked.manifest.as_ref().map(|manifest| time(manifest.origin.time));
    let kept = match revoked {
        [] => "The backup lists no token as revoked.".to_owned(),
        _ => format!("Still revoked: {}.", revoked.join(", ")),
    };
    format!(
        "If the cluster has a secret: all tokens are refused {when}, until you revoke again those revoked after {}, or run `ringdove token confirm`. {kept}\n",
        made.as_deref().unwrap_or("the backup")
    )
}

/// The report on a restored backup, as text. `revoked` has the numbers of the tokens that the
/// backup lists as revoked.
pub(crate) fn restored_text(
    checked: &CheckReport,
    data: &Path,
    written: u64,
    revoked: &[String],
) -> String {
    let origin = checked.manifest.as_ref().map(|manifest| &manifest.origin);
    let node = origin.map_or("the node", node_label);
    format!(
        "{node} restored in {}: {}, {}\nStart the node as usual: it rejoins its cluster with a new node ID.\n\
         It stays out while the member that it was still runs. To try a backup, restore it with --detach.\n{}",
        data.display(),
        count(checked.keys, "key", "keys"),
        size(written),
        revocations_text(checked, revoked, "unless this node rejoins members that kept their data")
    )
}

/// The JSON fields that every restore reports.
#[derive(Serialize)]
struct Restored<'a> {
    data: String,
    backup_of: Option<Source<'a>>,
    keys: u64,
    written_bytes: u64,
    /// Tokens that were revoked after the time of the backup are not among these.
    revoked_tokens: &'a [String],
}

impl<'a> Restored<'a> {
    fn of(checked: &'a CheckReport, data: &Path, written: u64, revoked: &'a [String]) -> Self {
        Restored {
            data: data.display().to_string(),
            backup_of: checked.manifest.as_ref().map(|manifest| Source::of(&manifest.origin)),
            keys: checked.keys,
            written_bytes: written,
            revoked_tokens: revoked,
        }
    }
}

/// The report on a restored backup, as JSON.
pub(crate) fn restored_json(
    checked: &CheckReport,
    data: &Path,
    written: u64,
    revoked: &[String],
) -> String {
    json_line(&Restored::of(checked, data, written, revoked))
}

/// Says which keys of its cluster a backup may lack. The text is empty if its node was an
/// up-to-date replica of all keys.
pub(crate) fn coverage_text(share: f64, catching_up: bool) -> String {
    let mut text = String::new();
    if share < 1.0 {
        // Rounded down, so that a part is never shown as 100 %.
        let percent = (share * 100.0).floor();
        text.push_str(&format!(
            "This backup holds only a part of its cluster's keys, about {percent} %. The others are in the backups of \
             other members, which `ringdove import BACKUP` can add.\n"
        ));
    }
    if catching_up {
        text.push_str("The node was catching up after a loss of data when this backup was made, so keys may be missing.\n");
    }
    text
}

/// A backup that was restored as a separate cluster.
pub(crate) struct Detached<'a> {
    pub checked: &'a CheckReport,
    pub data: &'a Path,
    /// The number of bytes written.
    pub written: u64,
    /// The numbers of the tokens that the backup lists as revoked.
    pub revoked: &'a [String],
    /// The share of the old cluster's key space that the backup holds, from 0 to 1.
    pub share: f64,
    /// Whether the node was catching up when the backup was made.
    pub catching_up: bool,
    /// The variables that are set, and would make the new node look for another cluster.
    pub unwanted_variables: &'a [&'a str],
}

impl Detached<'_> {
    /// The command that starts the restored node on a free port, so that it can run beside any
    /// other node.
    fn start_command(&self) -> String {
        let cleared = String::from_iter(self.unwanted_variables.iter().map(|it| format!("{it}= ")));
        format!("{cleared}ringdove start --data {} --listen 127.0.0.1:0", shell::path(self.data))
    }

    /// The report as text.
    pub(crate) fn text(&self) -> String {
        let origin = self.checked.manifest.as_ref().map(|manifest| &manifest.origin);
        let node = origin.map_or("the node", node_label);
        format!(
            "backup of {node} restored in {}: {}, {}\nIt is a separate cluster of one, and never joins the cluster of \
             {node}. Start it without that cluster's seeds.\n{}{}next:  {}\n",
            self.data.display(),
            count(self.checked.keys, "key", "keys"),
            size(self.written),
            coverage_text(self.share, self.catching_up),
            revocations_text(self.checked, self.revoked, "in this copy"),
            self.start_command()
        )
    }

    /// The report as JSON.
    pub(crate) fn json(&self) -> String {
        #[derive(Serialize)]
        struct Fields<'a> {
            #[serde(flatten)]
            restored: Restored<'a>,
            detached: bool,
            partial: bool,
            share_of_keys: f64,
            next: String,
        }
        json_line(&Fields {
            restored: Restored::of(self.checked, self.data, self.written, self.revoked),
            detached: true,
            partial: self.share < 1.0 || self.catching_up,
            share_of_keys: self.share,
            next: self.start_command(),
        })
    }
}
