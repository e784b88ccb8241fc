//! Leads from the commands and flags of other stores, and from typing errors, to the right form.
//!
//! Invariants: what is suggested exists at the place where the word was typed, and a risky command is
//! not suggested for a word that only resembles it. Not here: what is accepted (`parse`).

use clap::error::{ContextKind, ContextValue};
use clap::{Command, Error};

/// Commands that are suggested only for near misses of their names.
const RISKY_COMMANDS: [&str; 10] = [
    "bucket",
    "abort",
    "apply",
    "delete",
    "force-epoch",
    "leave",
    "pause",
    "replace",
    "resolve",
    "revert",
];

/// The names that other stores use for a command, and Ringdove's names for it. The first that exists at
/// the place is suggested.
const SYNONYMS: [(&[&str], &[&str]); 18] = [
    (&["serve", "server", "run"], &["start"]),
    (&["incr"], &["counter"]),
    (&["hash", "hset"], &["map"]),
    (&["zset"], &["sorted"]),
    (&["write"], &["put", "set"]),
    (&["read"], &["get", "show"]),
    (&["rm", "remove", "delete"], &["delete", "remove", "unset", "leave"]),
    (&["decommission", "removenode"], &["leave"]),
    (&["expireat", "renew", "touch"], &["expire"]),
    (&["info", "health", "ping"], &["status"]),
    (&["exists"], &["get"]),
    (&["snapshot", "save"], &["backup"]),
    (&["create"], &["set"]),
    (&["nodes"], &["members"]),
    (&["ls", "list", "scan"], &["keys", "list"]),
    (&["dump"], &["export"]),
    (&["lock"], &["lease"]),
    (&["tail", "changes"], &["watch"]),
];

const LEAVE_TIP: &str =
    "to remove a member, use 'ringdove plan leave NAME' and then 'ringdove apply leave NAME'";
const JOIN_TIP: &str = "a node joins by itself; start it with 'ringdove start --seeds HOST:PORT'";

/// A tip for guesses that lead to another place.
struct Tip {
    /// The guesses. An empty list stands for any word.
    words: &'static [&'static str],
    /// The commands after which they are typed.
    after: &'static [&'static str],
    text: &'static str,
}

const TIPS: [Tip; 10] = [
    Tip {
        words: &["conflicts", "conflict"],
        after: &["ringdove"],
        text: "to list the keys with conflicts, use 'ringdove siblings list'",
    },
    Tip {
        words: &["resolve", "merge"],
        after: &["ringdove"],
        text: "to resolve a conflict, use 'ringdove siblings show KEY', which prints the ways to merge",
    },
    Tip {
        words: &["ttl"],
        after: &["ringdove"],
        text: "to see when a key expires, use 'ringdove get KEY -o json'; \
               to change that, use 'ringdove expire KEY TIME'",
    },
    Tip {
        words: &["repair"],
        after: &["ringdove"],
        text: "replicas repair each other by themselves; to see what is behind, use 'ringdove doctor'",
    },
    Tip {
        words: &["delete", "drop", "rm", "remove"],
        after: &["bucket"],
        text: "to delete the keys of a bucket, use \
               'ringdove keys -b NAME -o json | ringdove delete -b NAME --lines -'; \
               to remove only its policy, use 'ringdove bucket unset NAME'",
    },
    Tip {
        words: &["leave", "remove", "decommission", "removenode"],
        after: &["ringdove", "members"],
        text: LEAVE_TIP,
    },
    Tip { words: &["join", "add"], after: &["ringdove", "members", "apply"], text: JOIN_TIP },
    Tip {
        words: &["replace"],
        after: &["ringdove", "members"],
        text: "to replace a member, use 'ringdove apply replace OLD NEW'",
    },
    Tip {
        words: &["buckets"],
        after: &["ringdove"],
        text: "to list the buckets that have keys, use 'ringdove bucket used'",
    },
    // Other stores write a plain value with `set KEY VALUE`.
    Tip { words: &[], after: &["set"], text: "to write a plain value, use 'put'" },
];

/// The tip for a word that was typed after a command.
fn tip(typed: &str, after: &Command) -> Option<&'static str> {
    // `bucket set` has the same name as `set`, but no subcommands.
    let fits = |tip: &&Tip| {
        (tip.words.contains(&typed) || tip.words.is_empty() && after.has_subcommands())
            && tip.after.contains(&after.get_name())
    };
    TIPS.iter().find(fits).map(|tip| tip.text)
}

fn set_tip(error: &mut Error, tip: String) {
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
}

/// Suggests the subcommand of `parent` that was probably meant.
pub(super) fn suggest_command(error: &mut Error, parent: &Command) {
    let Some(ContextValue::String(typed)) = error.get(ContextKind::InvalidSubcommand).cloned()
    else {
        return;
    };
    // Redis commands are often typed in capitals.
    let typed = typed.to_lowercase();
    let mut similar = match error.remove(ContextKind::SuggestedSubcommand) {
        Some(ContextValue::Strings(names)) => names,
        Some(ContextValue::String(name)) => vec![name],
        _ => Vec::new(),
    };
    similar.retain(|name| !RISKY_COMMANDS.contains(&name.as_str()) || is_near_miss(&typed, name));
    if similar.iter().any(|name| is_near_miss(&typed, name)) {
        similar.retain(|name| is_near_miss(&typed, name));
    }
    if parent.find_subcommand(&typed).is_some() {
        // `set` is for sets, whereas Redis's SET writes a plain value.
        let is_plain_write = typed == "set" && parent.find_subcommand("put").is_some();
        similar = vec![if is_plain_write { "put".to_owned() } else { typed.clone() }];
    }
    if let Some(tip) = tip(&typed, parent) {
        set_tip(error, tip.to_owned());
        if parent.get_name() != "set" {
            similar.clear();
        }
    }
    let synonyms = SYNONYMS.iter().filter(|(others, _)| others.contains(&typed.as_str()));
    let mut names = synonyms.flat_map(|(_, names)| *names);
    // `bucket unset` keeps the keys, which is not what other stores mean by deleting a bucket.
    let is_explained = parent.get_name() == "bucket" && tip(&typed, parent).is_some();
    if let Some(name) = names.find(|name| !is_explained && parent.find_subcommand(name).is_some()) {
        similar = vec![(*name).to_owned()];
    }
    if !similar.is_empty() {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(similar));
    }
}

/// Says what to type in place of an argument that a command does not take. Returns whether it does.
pub(super) fn suggest_argument(error: &mut Error, command: &Command) -> bool {
    let Some(ContextValue::String(typed)) = error.get(ContextKind::InvalidArg) else {
        return false;
    };
    let has = |long: &&str| command.get_arguments().any(|arg| arg.get_long() == Some(long));
    let tip = match typed.split('=').next().unwrap_or_default() {
        "--json" => Some("for JSON, use '-o json'".to_owned()),
        "--level" | "--consistency" | "--consistency-level" => {
            let flags = ["read-level", "write-level"].into_iter().filter(has);
            let flags = Vec::from_iter(flags.map(|flag| format!("'--{flag}'")));
            Some(match flags.is_empty() {
                true if command.has_subcommands() => "name the level after the command".to_owned(),
                true => "this command has no level to choose".to_owned(),
                false => format!("to choose the level, use {}", flags.join(" or ")),
            })
        }
        "-r" | "--read-level" if has(&"write-level") => {
            Some("this command only writes; to choose its level, use '--write-level'".to_owned())
        }
        "-w" | "--write-level" if has(&"read-level") => {
            Some("this command only reads; to choose its level, use '--read-level'".to_owned())
        }
        "--replication-factor" | "--replicas" | "--rf" if has(&"copies") => {
            Some("for the number of replicas, use '--copies'".to_owned())
        }
        "-p" | "--port" | "--host" | "--address" | "--bind" if has(&"listen") => {
            Some("for the address of the node, use '--listen HOST:PORT'".to_owned())
        }
        "-p" | "--port" | "--host" | "--address" => {
            Some("to name the node, use '--endpoint HOST:PORT'".to_owned())
        }
        "--join" | "--peers" if has(&"seeds") => Some(JOIN_TIP.to_owned()),
        "--prefix" if command.get_positionals().any(|arg| arg.get_id() == "prefix") => {
            Some(format!("the prefix needs no flag: 'ringdove {} PREFIX'", command.get_name()))
        }
        "--prefix" if command.get_name() == "get" => {
            Some("to read all keys with a prefix, use 'ringdove export PREFIX'".to_owned())
        }
        word => tip(word, command).map(str::to_owned),
    };
    let Some(tip) = tip else { return false };
    error.remove(ContextKind::SuggestedArg);
    set_tip(error, tip);
    true
}

/// Whether a word is a prefix of a name, or the name with one letter too many or too few, or with
/// letters out of order.
fn is_near_miss(typed: &str, name: &str) -> bool {
    let sorted = |word: &str| {
        let mut letters: Vec<char> = word.chars().collect();
        letters.sort_unstable();
        letters
    };
    let shorter_by_one = |long: &str, short: &str| {
        long.char_indices().any(|(at, letter)| {
            let (front, back) = (&long[..at], &long[at + letter.len_utf8()..]);
            short.strip_prefix(front).is_some_and(|rest| rest == back)
        })
    };
    (typed.len() >= 3 && name.starts_with(typed))
        || sorted(typed) == sorted(name)
        || shorter_by_one(typed, name)
        || shorter_by_one(name, typed)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use clap::CommandFactory;

    use super::super::Cli;
    use super::super::parse::parse;
    use super::*;

    fn error(line: &str) -> Error {
        parse(format!("ringdove {line}").split_whitespace().map(OsString::from)).expect_err(line)
    }

    /// The texts in quotes of all tips.
    fn suggested(line: &str) -> Vec<String> {
        let text = error(line).to_string();
        let tips = text.lines().filter(|line| line.contains("tip:"));
        tips.flat_map(|tip| tip.split('\'').skip(1).step_by(2)).map(str::to_owned).collect()
    }

    #[test]
    fn no_dangerous_command_is_proposed_for_another_word() {
        assert_eq!(suggested("about"), [""; 0]);
        for (typed, name) in
            [("abot", "abort"), ("delte", "delete"), ("del", "delete"), ("stauts", "status")]
        {
            assert_eq!(suggested(typed), [name], "{typed}");
        }
    }

    #[test]
    fn guesses_lead_to_the_right_form() {
        let [plan, apply] = ["ringdove plan leave NAME", "ringdove apply leave NAME"];
        for (line, forms) in [
            ("write k v", &["put"][..]),
            ("leave bob", &[plan, apply]),
            ("decommission", &[plan, apply]),
            ("remove bob", &["delete", plan, apply]),
            ("members remove bob", &[plan, apply]),
            ("apply remove bob", &["leave"]),
            ("plan decommission bob", &["leave"]),
            ("join 10.0.0.1", &["ringdove start --seeds HOST:PORT"]),
            ("apply join", &["ringdove start --seeds HOST:PORT"]),
            ("start --join a:1", &["ringdove start --seeds HOST:PORT"]),
            ("keys --level one", &[]),
            ("buckets", &["ringdove bucket used"]),
            ("bucket ls", &["list"]),
            (
                "bucket delete carts",
                &[
                    "ringdove keys -b NAME -o json | ringdove delete -b NAME --lines -",
                    "ringdove bucket unset NAME",
                ],
            ),
            ("conflicts", &["ringdove siblings list"]),
            ("resolve cart", &["ringdove siblings show KEY"]),
            ("GET k", &["get"]),
            ("SET k v", &["put"]),
            ("exists k", &["get"]),
            ("ping", &["status"]),
            ("snapshot save", &["backup"]),
            ("bucket create carts", &["set"]),
            ("repair", &["ringdove doctor"]),
            ("ttl k", &["ringdove get KEY -o json", "ringdove expire KEY TIME"]),
            ("get user: --prefix", &["ringdove export PREFIX"]),
            ("start --bind 0.0.0.0", &["--listen HOST:PORT"]),
            ("serve", &["start"]),
            ("start --replication-factor 3", &["--copies"]),
            ("start --port 7401", &["--listen HOST:PORT"]),
            ("get k -p 7401", &["--endpoint HOST:PORT"]),
            ("put k v -r all", &["--write-level"]),
            ("get k -w all", &["--read-level"]),
            ("set k v", &["put"]),
            ("get k --level one", &["--read-level"]),
            ("put k v --consistency=all", &["--write-level"]),
            ("bucket set carts --level one", &["--read-level", "--write-level"]),
            ("--json status", &["-o json"]),
            ("put k v --json", &["-o json"]),
            ("keys --prefix user/", &["ringdove keys PREFIX"]),
        ] {
            assert_eq!(suggested(line), forms, "{line}");
        }
    }

    #[test]
    fn sizes_and_rates_take_units() {
        for line in ["plan rebalance --rate 50Mbps --data 1GiB", "bench --value-bytes 1KiB"] {
            let words = format!("ringdove {line}");
            assert!(parse(words.split(' ').map(OsString::from)).is_ok(), "{line}");
        }
        assert!(error("plan rebalance --rate 0").to_string().contains("200Mbps"));
        assert!(error("bench --value-bytes 9MiB").to_string().contains("at most 8388608"));
    }

    #[test]
    fn a_suggested_command_exists_at_its_place() {
        let table = Cli::command();
        let parents = table.get_subcommands().filter(|it| it.has_subcommands());
        let places = parents.map(|it| (it.get_name(), it)).chain([("", &table)]);
        for (path, parent) in places {
            let words = SYNONYMS.iter().flat_map(|(others, _)| *others);
            for word in words.filter(|word| parent.find_subcommand(word).is_none()) {
                let error = error(&format!("{path} {word}"));
                if let Some(ContextValue::Strings(names)) =
                    error.get(ContextKind::SuggestedSubcommand)
                {
                    let exists = |name| name == "help" || parent.find_subcommand(name).is_some();
                    assert!(names.iter().map(String::as_str).all(exists), "{path} {word}");
                }
            }
        }
    }
}
