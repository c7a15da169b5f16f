//! The file of `--resume-file`.

use crate::failure::Failure;
use enroute_client::ResumeToken;
use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::Instant;

/// The interval between two saves. After a kill, the lines since the last saved token are printed again.
const SAVE_DELAY: Duration = Duration::from_millis(500);
/// The most tokens that wait for the reader of a pipe. A token has an entry for each source.
const MAX_UNSAVED: usize = 128;

pub(super) struct ResumeFile {
    path: PathBuf,
    /// The time of the next save, if the position has changed.
    pub(super) due: Option<Instant>,
    /// The number of printed lines.
    lines: usize,
    /// The tokens that wait until this number of lines is processed.
    unsaved: VecDeque<(usize, ResumeToken)>,
    /// The number of lines from one of those tokens to the next.
    stride: usize,
}

impl ResumeFile {
    pub(super) fn new(path: PathBuf) -> ResumeFile {
        ResumeFile { path, due: None, lines: 0, unsaved: VecDeque::new(), stride: 1 }
    }

    /// Reads the token, if the file exists.
    pub(super) fn load(&self) -> Result<Option<ResumeToken>, Failure> {
        let failure = || Failure::new(format!("cannot resume from {}", self.path.display()));
        match fs::read_to_string(&self.path) {
            Ok(text) => match text.parse() {
                Ok(token) => Ok(Some(token)),
                Err(error) => Err(failure().because(&error).hint("delete the file to start at --since")),
            },
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(failure().because(&error)),
        }
    }

    /// Counts a printed line, and schedules a save.
    pub(super) fn add_line(&mut self) {
        self.lines += 1;
        self.due.get_or_insert_with(|| Instant::now() + SAVE_DELAY);
    }

    /// Keeps some of the tokens between two saves, so that the file can follow a reader through a burst.
    pub(super) fn sample(&mut self, token: &ResumeToken) {
        if !self.lines.is_multiple_of(self.stride) {
            return;
        }
        self.unsaved.push_back((self.lines, token.clone()));
        if self.unsaved.len() > MAX_UNSAVED {
            self.stride *= 2;
            self.unsaved.retain(|(lines, _)| lines.is_multiple_of(self.stride));
        }
    }

    /// Takes the token of all lines so far, and saves the newest one that covers none of the last `unprocessed`.
    pub(super) fn advance(&mut self, token: &ResumeToken, unprocessed: usize) -> Result<(), Failure> {
        self.unsaved.pop_back_if(|(lines, _)| *lines == self.lines);
        self.unsaved.push_back((self.lines, token.clone()));
        let ready = self.unsaved.partition_point(|(lines, _)| lines + unprocessed <= self.lines);
        let newest = self.unsaved.drain(..ready).next_back();
        if self.unsaved.len() < MAX_UNSAVED / 2 {
            self.stride = 1;
        }
        self.due = (!self.unsaved.is_empty()).then(|| Instant::now() + SAVE_DELAY);
        newest.map_or(Ok(()), |(_, token)| self.save(&token))
    }

    pub(super) fn save(&self, token: &ResumeToken) -> Result<(), Failure> {
        let failure = || Failure::new(format!("cannot save the resume token in {}", self.path.display()));
        self.replace(token).map_err(|error| failure().because(&error))
    }

    /// A crash leaves the old token or the new one, never a part of one.
    fn replace(&self, token: &ResumeToken) -> io::Result<()> {
        let mut temporary = self.path.clone().into_os_string();
        temporary.push(format!(".{}.tmp", std::process::id()));
        let mut file = File::create(&temporary)?;
        let written = file.write_all(format!("{token}\n").as_bytes()).and_then(|()| file.sync_data());
        written.and_then(|()| fs::rename(&temporary, &self.path)).inspect_err(|_| _ = fs::remove_file(&temporary))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_client::{BrokerId, EventId};
    use enroute_testkit::TempDir;

    #[tokio::test]
    async fn the_file_follows_a_reader_through_a_burst() {
        let after = |sequence: u64| -> ResumeToken {
            let id = EventId { origin: BrokerId(1), incarnation: 1, sequence };
            ResumeToken::at(std::time::UNIX_EPOCH).after(id)
        };
        let scratch = TempDir::new("resume-burst");
        let mut file = ResumeFile::new(scratch.join("position"));
        for line in 1..=1_000 {
            file.add_line();
            file.sample(&after(line));
            assert!(file.unsaved.len() <= MAX_UNSAVED);
        }
        for (unprocessed, saved) in [(1_000, None), (597, Some(400)), (0, Some(1_000))] {
            assert!(file.advance(&after(1_000), unprocessed).is_ok());
            let loaded = file.load().ok().flatten().map(|token| token.to_string());
            assert_eq!(loaded, saved.map(|line| after(line).to_string()));
            assert_eq!(file.due.is_some(), unprocessed > 0);
        }
    }
}
