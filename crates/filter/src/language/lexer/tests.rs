use super::*;

fn kinds(source: &str) -> Result<Vec<TokenKind<'_>>, ParseError> {
    let limits = Box::leak(Box::new(Limits::default()));
    let mut lexer = Lexer::new(source, limits)?;
    let mut kinds = Vec::new();
    loop {
        match lexer.next_token()?.kind {
            TokenKind::End => return Ok(kinds),
            kind => kinds.push(kind),
        }
    }
}

fn attribute(name: &str) -> TokenKind<'_> {
    TokenKind::Attribute(name.into())
}

#[test]
fn names_are_dotted_quoted_or_keywords() {
    assert_eq!(
        kinds("a.b_c.$1 `a b``c` iN order.in Ünïcode").unwrap(),
        [
            attribute("a.b_c.$1"),
            attribute("a b`c"),
            TokenKind::Keyword(Keyword::In),
            attribute("order.in"),
            attribute("Ünïcode")
        ]
    );
    for (name, bare) in [
        ("a", true),
        ("a.in", true),
        ("in", false),
        ("Not", false),
        ("a b", false),
        ("a.", false),
        ("", false),
        ("1a", false),
    ] {
        assert_eq!(is_bare_name(name), bare, "{name}");
    }
}

#[test]
fn strings_double_their_quote() {
    let strings = ["'it''s'", "\"a \"\"b\"\"\"", "''", "''''", "'\"'"].map(|source| kinds(source).unwrap());
    let expected = ["it's", "a \"b\"", "", "'", "\""].map(|text| vec![TokenKind::String(text.into())]);
    assert_eq!(strings, expected);
}

#[test]
fn numbers() {
    assert_eq!(kinds("1").unwrap(), [TokenKind::Integer("1")]);
    let floats = ["1.5", "1.", ".5", "1e3", "1.5E-3", ".5e+1"];
    assert_eq!(kinds(&floats.join(" ")).unwrap(), floats.map(TokenKind::Float));
    for bad in ["1a", "1.2.3", ".5.", "1e", "1e+", ".3e", "0x10", "1_000", "5.and"] {
        assert_eq!(kinds(bad).unwrap_err().kind, ParseErrorKind::MalformedNumber(bad.to_owned()));
    }
}

#[test]
fn symbols_need_no_spaces() {
    use Comparison::{Eq, Ge, Gt, Le, Lt, Ne};
    use TokenKind::{Close, Comma, Compare, Minus, Open, Percent, Plus, Slash, Star};
    let not = TokenKind::Keyword(Keyword::Not);
    let tokens = kinds("===<><=<>=>!=!(),-+*/%").unwrap();
    assert_eq!(tokens[..8], [Eq, Eq, Ne, Le, Ne, Eq, Gt, Ne].map(Compare));
    assert_eq!(tokens[8..], [not, Open, Close, Comma, Minus, Plus, Star, Slash, Percent]);
    assert_eq!(kinds("< >=").unwrap(), [Lt, Ge].map(Compare));
}
