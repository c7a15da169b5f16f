//! Keeps secrets out of configuration errors, which end up in logs and bug reports.

const SECRET_NAMES: [&str; 4] = ["token", "password", "secret", "invitation"];

/// Removes the quoted source line from a TOML error if that line may hold a secret. The line and column numbers stay.
pub(super) fn hide(error: String, source: &str) -> String {
    let number = error.split_once(" at line ").and_then(|(_, rest)| rest.split(',').next()?.parse::<usize>().ok());
    let lines: Vec<&str> = source.lines().take(number.unwrap_or(0)).map(str::trim_start).collect();
    let Some(line) = lines.last().map(|line| line.to_ascii_lowercase()) else { return error };
    let table = lines.iter().rev().find(|line| line.starts_with('['));
    let is_in_gateway =
        table.is_some_and(|table| table.trim_start_matches(['[', ' ', '"', '\'']).starts_with("gateway"));
    if !is_in_gateway && !SECRET_NAMES.iter().any(|name| line.contains(name)) {
        return error;
    }
    error.lines().filter(|line| !is_quotation(line)).collect::<Vec<_>>().join("\n")
}

/// Whether a line of a TOML error quotes the source or points into it.
pub(super) fn is_quotation(line: &str) -> bool {
    line.trim_start_matches(|c: char| c == ' ' || c.is_ascii_digit()).starts_with('|')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lines_that_may_hold_a_secret_are_hidden() {
        for (source, is_quoted) in [
            ("mesh = true\ntoken = hunter2", false),
            ("mesh = true\npassword = 'hunter2'", false),
            ("[[gateway.users]]\nhunter2", false),
            ("mesh = true\nname = hunter2", true),
        ] {
            let error = hide(super::super::parse(source).err().unwrap(), source);
            assert!(error.contains("line 2") && error.contains("hunter2") == is_quoted, "{error}");
        }
    }
}
