//! `demo --tour`: changes a cart on both sides of a split, and then creates a conflict and resolves it.
//!
//! Invariant: every command has an expected outcome, and the tour fails on any other, so its text
//! always matches the store's behaviour. It waits for conditions and for the user, never for a
//! fixed time.

use std::io::BufRead;

use ringdove_io::rt;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{Answer, Level, Question};

use super::Session;
use super::verb::Verb;
use crate::cli::connection::Client;
use crate::cli::connection::default_options;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::words::{list, wrapped};

/// A paragraph, then commands, each with its expected outcome.
struct Step {
    says: String,
    types: Vec<(String, Exit)>,
}

/// The number of keys that the tour may try.
const KEYS: usize = 200;
const BUCKET: &str = "json:carts";
/// In a command, this stands for the context of the cart as it was when a paragraph last named it.
const SEEN: &str = "$SEEN";
const LIST_SIBLINGS: &str = "siblings list";

pub(super) fn tour(session: &mut Session, terminal: bool) -> Result<Exit, CliError> {
    let names = session.nodes.names();
    if names.len() < 5 {
        return Err(CliError::usage("the tour needs five nodes", "ringdove demo --tour"));
    }
    let (left, right) = names.split_at(2);
    let (key, near) = straddling_key(session, left)?;
    session.echo = true;
    let mut seen = String::new();
    let width = session.output.width.min(90);
    for step in steps(&key, &near, left, right) {
        session.output.print(format!("\n{}", wrapped(&step.says, "# ", "# ", width)));
        if step.says.contains(SEEN) {
            seen = context_of(session, &key)?;
        }
        for (line, expected) in &step.types {
            pause(session, terminal);
            if line == LIST_SIBLINGS {
                await_anti_entropy(session)?;
            }
            run(session, line, &seen, *expected)?;
        }
    }
    session.output.print(format!("\n{}", wrapped(END, "# ", "# ", width)));
    session.output.flush();
    Ok(Exit::Ok)
}

const END: &str = "That was it: no change was lost on either side, no removal was undone, and no clock decided \
the conflict. `ringdove demo` starts the same five nodes with a prompt.";

fn steps(key: &str, near: &str, left: &[String], right: &[String]) -> Vec<Step> {
    let (a, c) = (&left[0], &right[0]);
    let (here, there) = (left.join(","), right.join(","));
    let (left, right) = (list(left), list(right));
    let key = format!("{key} -b {BUCKET}");
    let put = |cart: &str, flags: &str| format!("put {key} '{cart}' --context {SEEN} {flags}");
    let step = |says: String, types: &[(String, Exit)]| Step { says, types: types.to_vec() };
    vec![
        step(
            "Five nodes run in this process, each with its own sockets and directory. They are equal: \
             each takes reads and writes of every key."
                .to_owned(),
            &[("members".to_owned(), Exit::Ok)],
        ),
        step(
            "Write a shopping cart as a JSON document. Three of the five nodes are replicas of the key, and `-w all` waits \
             until all three have it on disk. Any node can answer a read."
                .to_owned(),
            &[
                (format!(r#"put {key} '{{"items":["tea","jam"]}}' -w all @{a}"#), Exit::Ok),
                (format!("get {key} @{c}"), Exit::Ok),
            ],
        ),
        step(
            format!("Two people have read the cart. {SEEN} stands for the context of their reads, which tells a write what it changes. Now the network splits: {left} cannot reach {right}."),
            &[(format!("split {here} | {there}"), Exit::Ok)],
        ),
        step(
            format!(
                "One removes the jam, and the other adds milk. A write needs a quorum: two of the three replicas. The right side has two. The left side \
                 has only {near}, so it refuses a write, unless that is `--available`. The answer \
                 then says that it is short of its level."
            ),
            &[
                (put(r#"{"items":["tea"]}"#, &format!("@{a}")), Exit::LevelNotMet),
                (put(r#"{"items":["tea"]}"#, &format!("--available @{a}")), Exit::Ok),
                (put(r#"{"items":["tea","jam","milk"]}"#, &format!("@{c}")), Exit::Ok),
            ],
        ),
        step(
            "A read needs a quorum too. The right side has two and answers. The \
             left side has one, so the read fails instead of returning a value that may be old. With \
             `-r one` a single replica is enough."
                .to_owned(),
            &[
                (format!("get {key} @{c}"), Exit::Ok),
                (format!("get {key} @{a}"), Exit::LevelNotMet),
                (format!("get {key} -r one @{a}"), Exit::Ok),
            ],
        ),
        step(
            "The network heals. Hints are delivered at once. Replicas also compare their data regularly, \
             and copy the writes that they missed."
                .to_owned(),
            &[("heal".to_owned(), Exit::Ok)],
        ),
        step(
            "Neither had read the other's change. Dropping one by its clock time would lose data, so both \
             writes are kept, and a read merges them: the milk is there, and the jam stays removed."
                .to_owned(),
            &[(format!("get {key} -r all"), Exit::Ok), (LIST_SIBLINGS.to_owned(), Exit::Ok)],
        ),
        step(
            format!(
                "Both read the cart again, which gives a new {SEEN}, and choose different days for the \
                 delivery. No rule can merge that, so a read returns the cart once for each day."
            ),
            &[
                (put(r#"{"items":["tea","milk"],"day":"Mon"}"#, "--writer ann -w all"), Exit::Ok),
                (put(r#"{"items":["tea","milk"],"day":"Fri"}"#, "--writer bob -w all"), Exit::Ok),
                (format!("get {key}"), Exit::Conflict),
            ],
        ),
        step(
            "`explain` shows the field and the cause. Every value is stored with an ID (its dot) and with \
             the IDs of the values that its writer had read."
                .to_owned(),
            &[(format!("explain {key}"), Exit::Ok)],
        ),
        step(
            "Now one person chooses. That replaces these two values, and no others.".to_owned(),
            &[
                (format!("siblings resolve {key} --pick latest"), Exit::Ok),
                (format!("get {key} -r all @{c}"), Exit::Ok),
            ],
        ),
    ]
}

async fn connect(session: &Session) -> Result<Client, CliError> {
    let (addr, options) =
        (session.nodes.addr(0).to_string(), default_options(session.nodes.timeout_factor));
    Ok(Client::open_within(options.connect_timeout, &[addr], options, None).await?)
}

/// The context of the cart, as `--context` takes it.
fn context_of(session: &Session, key: &str) -> Result<String, CliError> {
    let key = Key::text(BUCKET, key).expect("the tour has written it");
    let read = rt::block_on(async {
        Ok::<_, CliError>(connect(session).await?.get(&key).level(Level::All).await?)
    })?;
    Ok(data_encoding::BASE64URL_NOPAD.encode(&read.context))
}

/// Finds a key with exactly one replica on the left side, so that only the right side has a quorum.
/// Returns the key and that replica. Which key qualifies depends on the nodes' random IDs.
fn straddling_key(session: &Session, left: &[String]) -> Result<(String, String), CliError> {
    rt::block_on(async {
        let client = connect(session).await?;
        for nth in 1..=KEYS {
            let key = format!("cart/{nth}");
            let question =
                Question::Explain { bucket: BUCKET.to_owned(), key: key.clone().into_bytes() };
            let Answer::Explain(explanation) = client.ask(question).await? else { break };
            let replica = |name: &&String| {
                let number = explanation.names.iter().find(|(_, other)| other == *name);
                number.is_some_and(|(number, _)| explanation.owners.contains(number))
            };
            let replicas: Vec<&String> = left.iter().filter(replica).collect();
            if let ([near], 3) = (replicas.as_slice(), explanation.owners.len()) {
                return Ok((key, (*near).clone()));
            }
        }
        Err(CliError::new(
            Exit::Error,
            format!("none of {KEYS} keys has exactly one replica among {}", list(left)),
            "nothing was written",
            "start the tour again: the nodes then get other random IDs",
        ))
    })
}

/// Waits until the replicas have compared their data. Until then a list warns that it may be incomplete.
fn await_anti_entropy(session: &Session) -> Result<(), CliError> {
    session.nodes.wait("all replicas have caught up", || {
        let answer =
            session.nodes.ask(session.current, Question::Siblings { bucket: None, limit: 1 });
        matches!(answer, Some(Answer::Siblings(list)) if list.missing.is_empty())
    })
}

/// Shows and runs a line as if the user had typed it. Fails if the outcome is not the expected one.
fn run(session: &mut Session, line: &str, seen: &str, expected: Exit) -> Result<(), CliError> {
    let prompt = format!("{}> ", session.nodes.name(session.current));
    let prompt = session.output.paint.dim(&prompt);
    let typed = session.output.paint.bold(line);
    session.output.print(format!("{prompt}{typed}\n"));
    session.output.flush();
    let ended = Verb::parse(&line.replace(SEEN, seen)).and_then(|verb| session.act(&verb));
    let exit = session.finish(ended);
    if exit == expected {
        return Ok(());
    }
    Err(CliError::new(
        Exit::Error,
        format!(
            "the tour expected `{line}` to end with {}, not with {}",
            expected.words(),
            exit.words()
        ),
        "the tour ends here; its nodes and their data are removed",
        "run it again; if it fails again, report it with the output above",
    ))
}

/// On a terminal, waits until the user presses Enter.
fn pause(session: &mut Session, terminal: bool) {
    if !terminal {
        return;
    }
    let words = session.output.paint.dim("(press Enter) ");
    session.output.print(words);
    session.output.flush();
    let mut line = String::new();
    // At the end of the input, the tour continues at once.
    let _ = std::io::stdin().lock().read_line(&mut line);
}
