//! The refusals between a client and a broker of which one is too old for the other.

use crate::layout::Reader;
use crate::{CLIENT_VERSIONS, Frame, HelloRefused, Kind, RefusalCode, ShortText, WireError};

const UPGRADE: &str = "upgrade it to 0.1.7 or later";
/// The part of a client's software that a refusal repeats. It leaves room for the rest of the text.
const MAX_SOFTWARE_BYTES: usize = 80;

/// Returns the refusal for a hello that offers only versions below [`CLIENT_VERSIONS`]. Both the client's user and the
/// broker's operator read its text.
pub fn refuse_old_client(hello: &Frame) -> Option<HelloRefused> {
    if hello.kind != Kind::ClientHello {
        return None;
    }
    let (version, software) = read_old_hello(&mut Reader::new(hello.kind, hello.content.clone())).ok()?;
    if version >= CLIENT_VERSIONS.min {
        return None;
    }
    let software = software.as_str().replace(char::is_control, " ");
    let software = &software[..software.floor_char_boundary(MAX_SOFTWARE_BYTES)];
    let text = format!(
        "the client ({software}) is too old: it speaks protocol version {version}, and this broker needs version {}; \
         {UPGRADE}",
        CLIENT_VERSIONS.min
    );
    Some(HelloRefused::new(RefusalCode::Version, text))
}

/// Reads the highest version and the software, which all old clients put in the same place.
fn read_old_hello(reader: &mut Reader) -> Result<(u16, ShortText), WireError> {
    reader.u16("lowest version")?;
    let version = reader.u16("highest version")?;
    reader.u8("policy")?;
    Ok((version, reader.text("software")?))
}

/// Rewords the refusal of a broker that speaks only versions below [`CLIENT_VERSIONS`], because such a broker does not
/// say which side is too old. Any other refusal is unchanged.
pub fn explain_old_broker(refused: HelloRefused) -> HelloRefused {
    let Some(version) = highest_version(&refused).filter(|version| *version < CLIENT_VERSIONS.min) else {
        return refused;
    };
    let text = format!(
        "the broker is too old: it speaks protocol version {version}, and this client needs version {}; {UPGRADE}",
        CLIENT_VERSIONS.min
    );
    HelloRefused::new(RefusalCode::Version, text)
}

/// Reads a broker's highest version from its refusal, which has the text of [`WireError::NoCommonVersion`].
fn highest_version(refused: &HelloRefused) -> Option<u16> {
    if refused.code != RefusalCode::Version {
        return None;
    }
    let (_, rest) = refused.text.as_str().split_once(", the other ")?;
    let (range, _) = rest.split_once(';')?;
    range.rsplit(' ').next()?.parse().ok()
}
