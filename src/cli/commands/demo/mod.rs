//! `demo`: a whole cluster in this process, with a prompt or a web page to partition its network,
//! heal it and watch it.
//!
//! The nodes are the same as those of `start`, with their own sockets on loopback, except that a
//! simulated switch between them can drop messages. Every command of the command line works here,
//! and goes to the current node, or to the one named with `@b` or `--on b`.
//!
//! Invariant: no input ends the session by mistake, and at its end nothing is left behind.

mod faults;
#[cfg(feature = "http")]
mod load;
mod nodes;
mod prompt;
mod tour;
mod verb;
#[cfg(feature = "http")]
mod web;

use std::io::IsTerminal;

use ringdove_io::rt;

use self::nodes::Nodes;
use self::prompt::{Prompt, PromptInput};
use self::verb::Verb;
use super::dispatch;
use crate::cli::args::{Common, DemoArgs, Format, parse};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::output::redact::redacted;
use crate::cli::paint::Paint;
use crate::cli::words::list;

/// The text of `help`.
const HELP: &str = "\
Break and repair the network:
  split a,b | c,d,e      split the nodes into groups that cannot reach each other
  heal                   connect all nodes again
  kill a                 stop node a at once, as a power cut would
  restart a              start it again from its own disk
  nodes                  list the nodes, their states and the groups

Choose the node that commands go to:
  use c                  from now on node c
  get KEY @c             node c for this command only (or: --on c)

Every command of the command line, with or without the word ringdove:
  put KEY VALUE     get KEY           delete KEY       explain KEY
  expire KEY TTL    persist KEY       counter add KEY  map set KEY FIELD VALUE
  set add KEY MEMBER                  sorted add KEY MEMBER SCORE
  lease acquire NAME                  lease inspect NAME  watch KEY --for 2s
  siblings list     siblings show KEY                  siblings resolve KEY --pick N
  status            members           ring             bench --seconds 2
  help get               the help of one command

  quit                   end the demo and remove its data
";

/// A running demo.
pub(crate) struct Session {
    nodes: Nodes,
    /// The node that gets the commands.
    current: usize,
    common: Common,
    output: Output,
    /// Whether commands that did not come from a terminal are printed before they run.
    echo: bool,
    failures: u64,
}

/// Runs the demo until its input ends.
pub(crate) fn demo(
    common: &Common,
    args: &DemoArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    #[cfg(feature = "http")]
    if args.web {
        return web::run(common, args, output);
    } else if args.listen.is_some() {
        return Err(CliError::usage("--listen is the address of the console", "add --web"));
    }
    let terminal = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
    let mut own = Output::single(Box::new(std::io::stdout()), Paint::suits(&std::io::stdout()));
    own.width = output.width;
    own.print(format!("starting {} nodes in this process …\n", args.nodes));
    own.flush();
    let nodes = Nodes::start(&vec![""; args.nodes.into()], common.timeout_factor)?;
    let common = Common { writer: writer(common), ..common.clone() };
    let mut session =
        Session { nodes, current: 0, common, output: own, echo: !terminal, failures: 0 };
    session.welcome();
    if args.tour {
        return tour::tour(&mut session, terminal);
    }
    session.output.print("`help` lists the commands; `quit` ends the demo.\n\n");
    session.run(&mut Prompt::new(terminal)?)?;
    Ok(if args.strict && session.failures > 0 { Exit::Error } else { Exit::Ok })
}

/// The writer name of the demo's requests: `demo`, unless the user gave another.
fn writer(common: &Common) -> String {
    if common.writer == "cli" { "demo".to_owned() } else { common.writer.clone() }
}

impl Session {
    fn welcome(&mut self) {
        let names = list(&self.nodes.names());
        let place = self.nodes.data_path().display().to_string();
        let is = if self.nodes.names().len() == 1 { "is" } else { "are" };
        self.output.print(format!("{names} {is} up, with data in {place}\n"));
    }

    fn run(&mut self, prompt: &mut Prompt) -> Result<(), CliError> {
        loop {
            let text = format!("{}> ", self.nodes.name(self.current));
            self.output.flush();
            let line = match prompt.read(&text)? {
                PromptInput::Line(line) => line,
                PromptInput::Interrupted => {
                    self.output.print("`quit` ends the demo\n");
                    continue;
                }
                PromptInput::End => return Ok(()),
            };
            if self.output.is_closed() || self.line(&line).is_break() {
                return Ok(());
            }
        }
    }

    /// Runs one line. Returns `Break` if it ends the session.
    fn line(&mut self, line: &str) -> std::ops::ControlFlow<()> {
        if self.echo {
            let prompt = format!("{}> ", self.nodes.name(self.current));
            let prompt = self.output.paint.dim(&prompt);
            self.output.print(format!("{prompt}{line}\n"));
        }
        let ended = match Verb::parse(line) {
            Ok(Verb::Nothing) => return std::ops::ControlFlow::Continue(()),
            Ok(Verb::Quit) => return std::ops::ControlFlow::Break(()),
            Ok(verb) => self.act(&verb),
            Err(error) => Err(error),
        };
        self.finish(ended);
        std::ops::ControlFlow::Continue(())
    }

    /// Reports the outcome of a command, and counts failures.
    fn finish(&mut self, ended: Result<Exit, CliError>) -> Exit {
        let exit = match ended {
            Ok(exit) => exit,
            Err(error) => {
                self.output.error(&error);
                error.exit
            }
        };
        if exit != Exit::Ok {
            self.failures += 1;
            let words = format!("[{}, exit code {}]", exit.words(), exit.number());
            let words = self.output.paint.dim(&words);
            self.output.print(format!("{words}\n"));
        }
        self.output.print("\n");
        self.output.flush();
        exit
    }

    fn act(&mut self, verb: &Verb) -> Result<Exit, CliError> {
        let said = match verb {
            Verb::Nothing | Verb::Quit => String::new(),
            Verb::Help => HELP.to_owned(),
            Verb::Nodes => self.nodes.shown(self.current),
            Verb::Split(groups) => self.nodes.split(groups)?,
            Verb::Heal => self.nodes.heal()?,
            Verb::Kill(name) => self.nodes.kill_and_wait(name)?,
            Verb::Restart(name) => self.nodes.restart_and_wait(name)?,
            Verb::Use(name) => {
                self.current = self.nodes.find(name)?;
                format!("commands now go to {name}\n")
            }
            Verb::Ask { on, words } => return self.command(on.as_deref(), words),
        };
        self.output.print(said);
        Ok(Exit::Ok)
    }

    /// Runs a command of the command line against one of the nodes.
    fn command(&mut self, on: Option<&str>, words: &[String]) -> Result<Exit, CliError> {
        let at = on.map_or(Ok(self.current), |name| self.nodes.find(name))?;
        let typed = std::iter::once("ringdove").chain(words.iter().map(String::as_str));
        let cli = match parse(typed.map(Into::into)) {
            Ok(cli) => cli,
            Err(error) => return self.not_parsed(&error),
        };
        self.nodes.check_runs(at)?;
        let mut common = cli.common;
        common.endpoint = vec![self.nodes.addr(at).to_string()];
        common.without_credentials = true;
        if common.writer == "cli" {
            common.writer.clone_from(&self.common.writer);
        }
        self.output.format = common.output;
        let ended = rt::block_on(dispatch(&common, &cli.command, &mut self.output));
        self.output.format = Format::Table;
        ended
    }

    /// Handles a line that is not a valid command, or asks for help.
    fn not_parsed(&mut self, error: &clap::Error) -> Result<Exit, CliError> {
        let text = match self.output.paint {
            Paint::Plain => error.render().to_string(),
            Paint::Ansi => error.render().ansi().to_string(),
        };
        self.output.print(redacted(&text).as_bytes());
        if !error.use_stderr() {
            return Ok(Exit::Ok);
        }
        self.output.print("`help` lists the commands of the demo\n");
        Ok(Exit::Usage)
    }
}
