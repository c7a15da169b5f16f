//! The software string of a hello, which also carries its sender's name. This is internal to Enroute's crates.
//!
//! A broker sends `PRODUCT on NAME`, and Enroute's own client programs send `PRODUCT as NAME`. The dashboard's scripts
//! parse the first form too.

use std::fmt;

const BROKER_SEPARATOR: &str = " on ";
const CLIENT_SEPARATOR: &str = " as ";
/// Other clients send free text, in which the separator has no meaning.
const OWN_PRODUCT_PREFIX: &str = "enroute";

/// The parts of a software string. It is displayed as that string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Software<'a> {
    /// The program and its version, such as `enroute-node 0.2.0`.
    pub product: &'a str,
    /// The name of the broker or client. A broker's name may be empty.
    pub name: Option<&'a str>,
    separator: &'static str,
}

impl<'a> Software<'a> {
    /// Describes a named broker.
    pub fn broker(product: &'a str, name: &'a str) -> Software<'a> {
        Software { product, name: Some(name), separator: BROKER_SEPARATOR }
    }

    /// Describes a named client.
    pub fn client(product: &'a str, name: &'a str) -> Software<'a> {
        Software { product, name: Some(name), separator: CLIENT_SEPARATOR }
    }

    /// Parses the string that a broker has sent.
    pub fn parse_broker(text: &'a str) -> Software<'a> {
        match text.split_once(BROKER_SEPARATOR) {
            Some((product, name)) => Software::broker(product, name),
            None => Software::unnamed(text),
        }
    }

    /// Parses the string that a client has sent.
    pub fn parse_client(text: &'a str) -> Software<'a> {
        match text.split_once(CLIENT_SEPARATOR) {
            Some((product, name)) if product.starts_with(OWN_PRODUCT_PREFIX) && !name.is_empty() => {
                Software::client(product, name)
            }
            _ => Software::unnamed(text),
        }
    }

    fn unnamed(product: &'a str) -> Software<'a> {
        Software { product, name: None, separator: "" }
    }
}

impl fmt::Display for Software<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}{}", self.product, self.separator, self.name.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_role_is_named_after_its_first_separator() {
        for (text, broker, client) in [
            ("enroute-node 0.2.0 on hub on the hill", Some("hub on the hill"), None),
            ("enroute 0.2.0 as billing as usual", None, Some("billing as usual")),
            ("enroute-node 0.2.0 on ", Some(""), None),
            ("enroute 0.2.0 as ", None, None),
            ("mqtt5 this as that", None, None),
            ("", None, None),
        ] {
            let parsed = [Software::parse_broker(text), Software::parse_client(text)];
            assert_eq!(parsed.map(|it| it.name), [broker, client], "{text}");
            assert_eq!(parsed.map(|it| it.to_string()), [text; 2]);
        }
    }
}
