//! The digests here were recorded from the format strings of release 0.1.2, compiled with Rust 1.95.

use super::*;

fn anonymous(client_id: &str) -> SessionName<'_> {
    SessionName { user: None, client_id, stated_user: None }
}

#[test]
fn every_character_is_quoted_as_recorded() {
    let all: String = ('\0'..=char::MAX).collect();
    let quoted = Quoted(&all).to_string();
    assert_eq!(hex_digest(&quoted), "29e7370e7288dc467d47b81d2b5c9740d2b48fd6b0903ea9786495ba18a04a32");
    assert!(unquote(&mut format!(" {quoted}").as_str()) == Some(all));
}

#[test]
fn names_are_encoded_as_recorded() {
    for (user, client_id, stated_user, expected) in [
        (None, "pump", None, r#"mqtt "" "pump""#),
        (None, "pump", Some("ann"), r#"mqtt "" "pump" as "ann""#),
        (Some("a\" \"b"), "o'neil\\", None, r#"mqtt "a\" \"b" "o'neil\\""#),
        (Some("\n\r\t\0"), "\u{1b}\u{7f}", None, r#"mqtt "\n\r\t\0" "\u{1b}\u{7f}""#),
        (Some("Zürich 東京"), "e\u{301}\u{a0}", None, r#"mqtt "Zürich 東京" "e\u{301}\u{a0}""#),
    ] {
        let name = SessionName { user, client_id, stated_user };
        assert_eq!(name.encode(), expected);
        assert_eq!(name.encode_subscription("a/+"), format!("{expected} \"a/+\""));
        assert!(SessionName::is_reserved(expected) && expected.starts_with(&SessionName::prefix_of(user)));
        assert!(!SessionName::is_digest(expected) && !expected.starts_with(&SessionName::prefix_of(Some("a"))));
    }
    assert!(!SessionName::is_reserved("mqtt orders"));
}

#[test]
fn a_name_above_the_limit_becomes_a_digest() {
    assert_eq!(anonymous(&"x".repeat(246)).encode().len(), 256);
    let name = anonymous(&"x".repeat(247)).encode();
    assert_eq!(name, "mqtt aa01e9e677941d11cba67435e74b1c5aaaa9782424ca87c9083e53725ded479e");
    assert!(SessionName::is_digest(&name) && SessionName::is_reserved(&name));
}

#[test]
fn shared_queues_are_named_as_recorded() {
    assert_eq!(shared_queue_name("workers/jobs", None, None, &[]), "workers/jobs $share 2d0d4186ad34a838");
    let denials = ["x/#", "y\u{301}"].map(str::to_owned);
    let name = shared_queue_name(&"€".repeat(80), Some("a = 'b'"), Some("\"c\" > 1"), &denials);
    assert_eq!(name, format!("{} $share a57e17d43cdc0fde", "€".repeat(74)));
}

#[test]
fn a_shared_queue_is_recognised_by_its_group() {
    for group in ["workers/jobs", &"€".repeat(80)] {
        let name = shared_queue_name(group, Some("a = 'b'"), None, &[]);
        assert!(is_shared_queue_of(&name, group));
        assert!(!is_shared_queue_of(&name, "workers") && !is_shared_queue_of(&format!("{name}0"), group));
    }
}

#[test]
fn subscription_names_are_read_as_they_were_written() {
    let decode = SessionName::decode_subscription;
    for text in ["", "plain", "a\" \"b", "back\\slash\\", "\n\r\t\0'", "Zürich \u{7f}\u{301}\u{200b}"] {
        let name = SessionName { user: Some(text), ..anonymous(text) };
        assert_eq!(decode(&name.encode_subscription(text)), Some([text; 3].map(str::to_owned)), "{text:?}");
        assert_eq!(decode(&name.encode()), None);
    }
    assert_eq!(decode(&anonymous("").encode_subscription(&"x".repeat(300))), None);
}
