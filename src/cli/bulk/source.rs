//! The input of a bulk command. A file is checked completely before any line is sent; of a pipe,
//! only the first bytes can be checked.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use std::sync::atomic::AtomicBool;

use indicatif::ProgressBar;
use ringdove_io::text::{self, NotText, Reader};

use super::{AS_SAID, LineSource, NOTHING_SENT};
use crate::cli::args::{LinesArgs, LinesFormat};
use crate::cli::error::CliError;
use crate::cli::input::{self, Objection, Preflight, RecordError, Records, Wanted};
use crate::cli::output::Output;

/// The format of the lines, and the parts that are needed of them.
#[derive(Clone, Copy)]
pub(super) struct InputFormat {
    pub args: LinesArgs,
    pub wanted: Wanted,
}

impl InputFormat {
    fn records<R: BufRead>(self, source: R) -> io::Result<Result<Records<R>, RecordError>> {
        Records::new(source, self.args.format, self.args.skip_header, self.wanted)
    }
}

/// Buffered input that is decoded to UTF-8 while it is read.
pub(super) type TextStream = BufReader<Reader<Box<dyn Read + Send>>>;

/// A source of lines.
pub(super) struct Source {
    /// The input. For a pipe, the buffer keeps the bytes that the preflight check has looked at.
    text: TextStream,
    /// A second handle of a regular file, from which the lines are read after the check.
    file: Option<File>,
    pub size: Option<u64>,
}

impl Source {
    pub(super) fn open(text: LineSource<'_>, output: &Output) -> Result<Source, CliError> {
        let path: &Path = match text {
            LineSource::Path(path) => path,
            LineSource::Listed(keys) => {
                let text = BufReader::with_capacity(1 << 16, Reader::new(keys));
                return Ok(Source { text, file: None, size: None });
            }
        };
        let text =
            |source: Box<dyn Read + Send>| BufReader::with_capacity(1 << 16, Reader::new(source));
        if path.as_os_str() == "-" {
            if !output.reads_stdin {
                return Err(CliError::usage(
                    "`-` cannot read standard input here, because the demo reads its commands there",
                    "name a file",
                ));
            }
            return Ok(Source { text: text(Box::new(io::stdin())), file: None, size: None });
        }
        let failed = |error| CliError::io(path.display(), &error, NOTHING_SENT);
        let file = File::open(path).map_err(failed)?;
        let about = file.metadata().map_err(failed)?;
        let again = about.is_file().then(|| File::open(path)).transpose().map_err(failed)?;
        let size = about.is_file().then_some(about.len());
        Ok(Source { text: text(Box::new(file)), file: again, size })
    }

    /// Checks a file, or the first bytes of a pipe. Blocks.
    pub(super) fn preflight(
        mut self,
        form: InputFormat,
        stop: &AtomicBool,
    ) -> io::Result<(Source, Preflight)> {
        let of_form = |invalid: RecordError| Preflight {
            objection: Some((invalid.what(), Objection::WrongFormat(AS_SAID))),
            notes: Vec::new(),
        };
        let findings = if self.file.is_some() {
            match form.records(&mut self.text)? {
                Ok(mut records) => input::preflight(&mut records, stop)?,
                Err(invalid) => of_form(invalid),
            }
        } else {
            let front = self.text.fill_buf()?;
            let returns =
                form.args.format.is_none() && input::has_bare_cr_line_ends(front, form.wanted);
            let end = if returns { b'\r' } else { b'\n' };
            let whole = front.iter().rposition(|byte| *byte == end).map_or(0, |last| last + 1);
            // The buffer may end inside a quoted cell, even after a line end, so rows are not
            // checked.
            let cells = matches!(form.args.format, Some(LinesFormat::Tsv | LinesFormat::Csv));
            // Further on, an archive may have pieces that pass for rows.
            let first_line = front.split(|byte| b"\n\r".contains(byte)).next().unwrap_or_default();
            if cells && let Err(why @ NotText::Binary(_)) = text::checked(first_line, 1) {
                let objection = Some((why.to_string(), Objection::NotText(why)));
                return Ok((self, Preflight { objection, notes: Vec::new() }));
            }
            match form.records(&front[..if cells { 0 } else { whole }])? {
                Ok(mut records) => input::preflight(&mut records, stop)?,
                Err(invalid) => of_form(invalid),
            }
        };
        Ok((self, findings))
    }

    /// Returns the records, starting again at the first one.
    pub(super) fn records(
        self,
        form: InputFormat,
        progress: &ProgressBar,
    ) -> io::Result<Result<Records<TextStream>, RecordError>> {
        form.records(match self.file {
            Some(file) => {
                let file: Box<dyn Read + Send> = Box::new(progress.wrap_read(file));
                BufReader::with_capacity(1 << 16, Reader::new(file))
            }
            None => self.text,
        })
    }
}
