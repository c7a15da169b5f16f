//! Reads the steps of a page.

/// One thing that the reader does, and what the page shows afterwards.
#[derive(Debug)]
pub(super) struct Step {
    /// The line of the page, from 1.
    pub(super) line: usize,
    /// `None` is the terminal for commands that end by themselves.
    pub(super) terminal: Option<String>,
    pub(super) action: Action,
    pub(super) output: Vec<String>,
}

#[derive(Debug, PartialEq)]
pub(super) enum Action {
    Save {
        name: String,
        content: String,
    },
    Run(String),
    /// Looks at the further output of a running command.
    Watch,
    Interrupt,
}

pub(super) fn steps(page: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    let mut lines = (1..).zip(page.lines());
    let mut introduction = "";
    while let Some((line, text)) = lines.next() {
        if let Some(language) = text.strip_prefix("```") {
            let block: Vec<_> = lines.by_ref().take_while(|(_, text)| *text != "```").collect();
            if let Some(name) = file_name(introduction) {
                let content = block.iter().flat_map(|(_, text)| [text, "\n"]).collect();
                let action = Action::Save { name: name.to_owned(), content };
                steps.push(Step { line, terminal: None, action, output: Vec::new() });
            } else if language == "console" {
                steps.extend(console_steps(&block));
            }
        }
        if !text.is_empty() {
            introduction = text;
        }
    }
    steps
}

fn file_name(introduction: &str) -> Option<&str> {
    Some(introduction.strip_suffix("`:")?.rsplit_once("as `")?.1)
}

fn console_steps(block: &[(usize, &str)]) -> Vec<Step> {
    let mut lines = block.iter().copied().peekable();
    let terminal = lines.next_if(|(_, text)| text.starts_with("# Terminal ")).map(|(_, text)| text.to_owned());
    let step = |line, action| Step { line, terminal: terminal.clone(), action, output: Vec::new() };
    let mut steps = Vec::new();
    while let Some((line, text)) = lines.next() {
        if let Some(command) = text.strip_prefix("$ ") {
            let mut command = command.to_owned();
            while command.ends_with('\\') {
                command.extend(["\n", lines.next().expect("a backslash is followed by a line").1]);
            }
            steps.push(step(line, Action::Run(command)));
        } else if text == "^C" {
            steps.push(step(line, Action::Interrupt));
        } else if let Some(last) = steps.last_mut() {
            last.output.push(text.to_owned());
        } else {
            steps.push(Step { output: vec![text.to_owned()], ..step(line, Action::Watch) });
        }
    }
    steps
}
