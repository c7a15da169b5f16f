//! Replaces the list of names in the error about an unknown setting by the one that was probably meant.

use super::schema;

/// The least Jaro-Winkler similarity of a suggested name.
const MIN_SIMILARITY: f64 = 0.85;
/// A longer list of names is left out, even if none of them is similar.
const MAX_LISTED: usize = 10;

/// Rewrites the line of an error that names an unknown field.
pub(in super::super) fn with_suggestion(error: &str) -> String {
    Vec::from_iter(error.lines().map(|line| rewrite(line).unwrap_or_else(|| line.to_owned()))).join("\n")
}

fn rewrite(line: &str) -> Option<String> {
    let (before, rest) = line.split_once("unknown field `").filter(|_| !super::super::secrets::is_quotation(line))?;
    let end = ["`, expected ", "`; did you mean "].iter().find_map(|tail| rest.find(tail)).or(rest.rfind('`'))?;
    let name = &rest[..end];
    let settings = schema::settings();
    // The node lists no names for the top level, of which it knows only its own.
    let siblings: Vec<&str> = match rest[end..].strip_prefix("`, expected ") {
        Some(listed) => listed.split('`').skip(1).step_by(2).collect(),
        None => settings.iter().map(|setting| setting.path[0]).collect(),
    };
    let elsewhere = settings.iter().filter(|setting| setting.path.last() == Some(&name)).min_by_key(|it| it.path.len());
    let scored = siblings.iter().map(|known| (strsim::jaro_winkler(known, &name.to_lowercase()), known));
    let similar = scored.max_by(|a, b| a.0.total_cmp(&b.0)).filter(|(similarity, _)| *similarity >= MIN_SIMILARITY);
    let advice = match (elsewhere.map(|setting| &setting.path[..]), similar) {
        // A short list belongs to an entry such as a rule, in which a typing error is likelier than a misplaced line.
        (_, Some((_, known))) if elsewhere.is_none() || siblings.len() <= MAX_LISTED => {
            format!("; did you mean `{known}`?")
        }
        (Some([_]), _) => "; it belongs at the top of the file, before the first table".to_owned(),
        (Some([tables @ .., _]), _) => format!("; it belongs in the table [{}]", tables.join(".")),
        _ if siblings.len() <= MAX_LISTED => return None,
        _ => String::new(),
    };
    Some(format!("{before}unknown field `{name}`{advice}"))
}
