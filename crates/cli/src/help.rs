//! The overview of `enroute --help`. clap has only one heading for commands, so this module lists them.

use clap::Command;

/// The headings and their commands. A command that is not named here appears under [`OTHER`].
const GROUPS: [(&str, &[&str]); 6] = [
    ("Get started", &["demo", "run", "pub", "sub"]),
    (
        "Build applications",
        &["filter", "durable", "set", "live", "table", "accept-losses", "request", "advertise", "producer"],
    ),
    ("Diagnose", &["status", "top", "trace"]),
    ("Operate brokers", &["config", "fleet", "replicas", "backup", "log", "sync", "wait-uploaded"]),
    ("Control access", &["network", "invite", "key", "token", "access"]),
    (OTHER, &[]),
];
const OTHER: &str = "Other commands";

const MANUAL: &str =
    "The manual begins at docs/README.md in the repository. `enroute help COMMAND` explains a command.";
const EXAMPLES: &str = r#"  enroute run                            # Start a broker on this machine
  enroute sub 'temp > 30'                # In a second terminal, print matching events
  echo '{"temp":31.5}' | enroute pub     # In a third, publish one"#;

/// Gives the program a help text that groups its commands and ends with examples.
pub(crate) fn grouped(program: Command) -> Command {
    let (header, literal) = (*program.get_styles().get_header(), *program.get_styles().get_literal());
    let visible = program.get_subcommands().filter(|command| !command.is_hide_set());
    let mut rows: Vec<_> = visible.map(|command| (command.get_name(), describe(command))).collect();
    // clap adds this command later.
    rows.push(("help", "Print this message or the help of a command".to_owned()));
    let width = rows.iter().map(|(name, _)| name.len()).max().unwrap_or(0);

    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        template += &format!("\n{header}{heading}:{header:#}\n");
        for (name, about) in rows.extract_if(.., |row| heading == OTHER || names.contains(&row.0)) {
            template += &format!("  {literal}{name:<width$}{literal:#}  {about}\n");
        }
    }
    template += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    program.help_template(template).after_help(format!("{MANUAL}\n\n{header}Examples:{header:#}\n{EXAMPLES}"))
}

fn describe(command: &Command) -> String {
    let mut text = command.get_about().map(ToString::to_string).unwrap_or_default();
    text.extend(command.get_visible_aliases().map(|alias| format!(" [alias: {alias}]")));
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arguments::Arguments;
    use clap::CommandFactory;

    #[test]
    fn every_command_is_listed_once_before_the_examples() {
        let mut program = grouped(Arguments::command().subcommand(Command::new("ungrouped").about("A new command")));
        for help in [program.render_help(), program.render_long_help()].map(|help| help.to_string()) {
            for name in program.get_subcommands().map(Command::get_name) {
                assert_eq!(help.matches(&format!("\n  {name} ")).count(), 1, "{name}: {help}");
            }
            assert!(help.contains("\nDiagnose:\n  status ") && help.contains("--log-format"), "{help}");
            assert!(help.trim_end().ends_with(EXAMPLES), "{help}");
        }
    }
}
