//! Reads a Mosquitto configuration, including the files of its `include_dir`.

use crate::failure::{Context, Failure};
use crate::input::open_source;
use std::cell::Cell;
use std::fmt;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// One line that sets an option.
#[derive(Clone, Debug)]
pub(super) struct Directive {
    pub(super) name: String,
    pub(super) value: String,
    /// The number of its file in reading order. Mosquitto keeps track of the current listener for each file.
    pub(super) file_number: usize,
    file: Rc<Path>,
    line: usize,
    /// Whether the conversion has read its value or reported it. All copies share this.
    pub(super) is_handled: Rc<Cell<bool>>,
}

/// Returns the directives in the order in which Mosquitto applies them.
pub(super) fn read(file: &Path) -> Result<Vec<Directive>, Failure> {
    let mut directives = Vec::new();
    let mut files = 0;
    for directive in read_file(file, 0)? {
        if directive.name != "include_dir" {
            directives.push(directive);
            continue;
        }
        for included in included_files(&directive.path(file)?)? {
            files += 1;
            directives.extend(read_file(&included, files)?);
        }
    }
    Ok(directives)
}

fn read_file(file: &Path, file_number: usize) -> Result<Vec<Directive>, Failure> {
    let mut bytes = Vec::new();
    open_source(Some(file))?.text()?.read_to_end(&mut bytes).context(format!("cannot read {}", file.display()))?;
    // Comments may be in any encoding.
    let text = String::from_utf8_lossy(&bytes);
    let file = Rc::<Path>::from(file);
    let mut directives = Vec::new();
    for (line, text) in (1..).zip(text.lines().map(str::trim)) {
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        let (name, value) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
        if !name.starts_with(|first: char| first.is_ascii_lowercase()) || value.trim_start().starts_with('=') {
            return Err(Failure::new(format!("{}:{line}: this is not a Mosquitto option", file.display()))
                .hint("each line of mosquitto.conf is a name and a value, such as `listener 1883`"));
        }
        directives.push(Directive {
            name: name.to_owned(),
            value: value.trim().to_owned(),
            file_number,
            file: Rc::clone(&file),
            line,
            is_handled: Rc::default(),
        });
    }
    Ok(directives)
}

/// Lists the `.conf` files in Mosquitto's order: by letter, with upper case before the same letter in lower case.
fn included_files(directory: &Path) -> Result<Vec<PathBuf>, Failure> {
    let entries: Result<Vec<PathBuf>, std::io::Error> =
        directory.read_dir().and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut files = entries.context(format!("cannot read the include_dir {}", directory.display()))?;
    files.retain(|file| file.extension().is_some_and(|extension| extension == "conf"));
    files.sort_by_cached_key(|file| {
        let bytes = file.as_os_str().as_encoded_bytes().iter();
        bytes.map(|byte| (byte.to_ascii_uppercase(), *byte)).collect::<Vec<_>>()
    });
    Ok(files)
}

impl Directive {
    pub(super) fn invalid(&self, reason: &str) -> Failure {
        Failure::new(format!("{self}: {reason}"))
    }

    /// Returns the first word of the value. Mosquitto ignores the rest after a number or a boolean.
    pub(super) fn word(&self) -> &str {
        self.is_handled.set(true);
        self.value.split_whitespace().next().unwrap_or_default()
    }

    pub(super) fn boolean(&self) -> Result<bool, Failure> {
        match self.word() {
            "true" | "1" => Ok(true),
            "false" | "0" => Ok(false),
            _ => Err(self.invalid("expected true or false")),
        }
    }

    pub(super) fn number(&self) -> Result<i64, Failure> {
        self.word().parse().map_err(|_| self.invalid("expected a number"))
    }

    pub(super) fn text(&self) -> Result<&str, Failure> {
        self.is_handled.set(true);
        match self.value.as_str() {
            "" => Err(self.invalid("the value is missing")),
            text if text.contains(char::REPLACEMENT_CHARACTER) => Err(self.invalid("the value is not UTF-8")),
            text => Ok(text),
        }
    }

    /// Returns the value as an absolute path. A relative one starts at Mosquitto's working directory, which is taken
    /// to be that of `main_file`, unless the path exists only from here.
    pub(super) fn path(&self, main_file: &Path) -> Result<PathBuf, Failure> {
        let here = PathBuf::from(self.text()?);
        let beside = main_file.with_file_name(self.text()?);
        let path = if !beside.exists() && here.exists() { here } else { beside };
        std::path::absolute(path).map_err(|error| self.invalid(&error.to_string()))
    }
}

/// Prints the place and the name. The value is left out, because it can be a password.
impl fmt::Display for Directive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.file.display(), self.line, self.name)
    }
}
