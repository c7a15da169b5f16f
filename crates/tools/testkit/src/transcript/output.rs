//! Compares the output of a command with what a page shows.

/// The variants are ordered from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Comparison {
    Differs,
    /// Further lines could complete the output.
    Incomplete,
    Matches,
}

/// Compares events and other lines separately, because `enroute` writes its two outputs from different threads.
pub(super) fn compare(shown: &[String], printed: &[String]) -> Comparison {
    let compare_kind = |events: bool| {
        let is_of_kind = |line: &&str| *line == "…" || line.starts_with('{') == events;
        let [shown, printed] =
            [shown, printed].map(|lines| lines.iter().map(String::as_str).filter(is_of_kind).collect::<Vec<_>>());
        compare_in_order(&shown, &printed)
    };
    compare_kind(true).min(compare_kind(false))
}

fn compare_in_order(shown: &[&str], printed: &[&str]) -> Comparison {
    match (shown, printed) {
        ([], []) => Comparison::Matches,
        ([any, rest @ ..], _) if *any == "…" => (0..=printed.len())
            .map(|skipped| compare_in_order(rest, &printed[skipped..]))
            .fold(Comparison::Incomplete, Ord::max),
        ([first, second, ..], _) if is_broker_row(first) && is_broker_row(second) => {
            let (rows, shown) = shown.split_at(shown.iter().take_while(|line| is_broker_row(line)).count());
            let Some((lines, printed)) = printed.split_at_checked(rows.len()) else { return Comparison::Incomplete };
            let has_all = rows.iter().all(|row| lines.iter().any(|line| line_matches(row, line)));
            if has_all { compare_in_order(shown, printed) } else { Comparison::Differs }
        }
        (_, []) => Comparison::Incomplete,
        ([pattern, shown @ ..], [line, printed @ ..]) if line_matches(pattern, line) => {
            compare_in_order(shown, printed)
        }
        _ => Comparison::Differs,
    }
}

/// Tables sort their brokers by id, which is random.
fn is_broker_row(pattern: &str) -> bool {
    pattern.split_whitespace().nth(1) == Some("(…)")
}

/// Ignores the width of spaces, because the columns of a table depend on its ports and ids.
fn line_matches(pattern: &str, line: &str) -> bool {
    let [pattern, line] = [pattern, line].map(|text| text.split_whitespace().collect::<Vec<_>>().join(" "));
    let Some((start, pattern)) = pattern.split_once('…') else { return pattern == line };
    let (middle, end) = pattern.rsplit_once('…').unwrap_or(("", pattern));
    let rest = line.strip_prefix(start).and_then(|rest| rest.strip_suffix(end));
    rest.and_then(|rest| middle.split('…').try_fold(rest, |rest, part| Some(rest.split_once(part)?.1))).is_some()
}

#[cfg(test)]
mod tests {
    use super::Comparison::{Differs, Incomplete, Matches};
    use super::*;

    #[test]
    fn only_an_ellipsis_omits_output() {
        for (shown, printed, expected) in [
            ("a  b", "a b", Matches),
            ("a", "ab", Differs),
            ("a", "a\nb", Differs),
            ("a\nb", "a", Incomplete),
            ("a\nb", "b\na", Differs),
            ("a…c…e", "abcde", Matches),
            ("a…c…e", "abde", Differs),
            ("a…a", "a", Differs),
            ("a…c", "a\nc", Differs),
            ("…\nc\n…", "a\nb\nc", Matches),
            ("a\n{1}", "{1}\na", Matches),
            ("{1}\n{2}", "{2}\n{1}", Differs),
            ("a\n{1}", "{1}", Incomplete),
            ("b (…) 1\nc (…) 2", "c (7) 2\nb (9) 1", Matches),
            ("b (…) 1\nc (…) 2", "c (7) 1\nb (9) 2", Differs),
            ("…\nc", "a\nc\nb", Incomplete),
        ] {
            let [pattern, lines] = [shown, printed].map(|text| text.lines().map(str::to_owned).collect::<Vec<_>>());
            assert_eq!(compare(&pattern, &lines), expected, "{shown:?} and {printed:?}");
        }
    }
}
