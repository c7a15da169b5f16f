//! `enroute config password`: prints a line for a password file.

use crate::failure::{Context, Failure};
use crate::output::{print, tell};
use std::io::{BufRead, IsTerminal, Read};
use std::path::Path;

/// The longest password that MQTT can carry.
const MAX_PASSWORD_BYTES: usize = u16::MAX as usize;

/// Reads the password from standard input, so that it appears neither in the shell's history nor in the process list.
pub(super) fn run(name: &str) -> Result<(), Failure> {
    if name.is_empty()
        || name != name.trim()
        || name.starts_with('#')
        || name.contains(|c: char| c == ':' || c.is_control())
    {
        return Err(Failure::usage(format!("{name:?} is not a valid user name"))
            .hint("a name has no colon or control character, no leading # and no space at either end"));
    }
    if std::io::stdin().is_terminal() {
        tell("type the password, which stays visible, and press Enter");
    }
    let mut line = Vec::new();
    let mut input = std::io::stdin().lock().take(2 * MAX_PASSWORD_BYTES as u64);
    input.read_until(b'\n', &mut line).context("cannot read the password")?;
    let password = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&line);
    let password = password.strip_suffix(b"\n").map_or(password, |rest| rest.strip_suffix(b"\r").unwrap_or(rest));
    if !(1..=MAX_PASSWORD_BYTES).contains(&password.len()) {
        return Err(Failure::new(format!("a password has 1 to {MAX_PASSWORD_BYTES} bytes"))
            .hint("pass it as the first line of standard input"));
    }
    let separator = if continues_a_line() { "\n" } else { "" };
    print(format_args!("{separator}{name}:{}", enroute_gateway::hash_password(password)))
}

/// Returns whether the output is appended to a file whose last line has no line break.
fn continues_a_line() -> bool {
    let output = Path::new("/dev/stdout");
    output.is_file() && std::fs::read(output).is_ok_and(|text| text.last().is_some_and(|last| *last != b'\n'))
}
