//! Reads the fields of certificates and revocation lists (RFC 5280) that rustls does not expose.

use der::asn1::{AnyRef, BitStringRef, GeneralizedTime, ObjectIdentifier, UtcTime};
use der::{Decode, Reader, SliceReader, Tag, Tagged};
use rustls::pki_types::SignatureVerificationAlgorithm;
use std::fmt::Write;
use std::time::Duration;

/// OpenSSL's names for the usual attributes of a subject.
const ATTRIBUTE_NAMES: [(&str, &str); 17] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.4", "SN"),
    ("2.5.4.5", "serialNumber"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "street"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.12", "title"),
    ("2.5.4.13", "description"),
    ("2.5.4.17", "postalCode"),
    ("2.5.4.42", "GN"),
    ("2.5.4.46", "dnQualifier"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("1.2.840.113549.1.9.1", "emailAddress"),
];

/// The tag of a certificate's extensions, and the encoded id of the basic constraints (RFC 5280, section 4.2.1.9).
const EXTENSIONS_TAG: u8 = 0xa3;
const BASIC_CONSTRAINTS: &[u8] = &[0x06, 0x03, 0x55, 0x1d, 0x13];

/// The fields of a certificate, each with its tag and length.
pub(super) struct Certificate<'a> {
    /// Whether it is of version 1, which has no extensions.
    pub(super) is_v1: bool,
    pub(super) serial: &'a [u8],
    pub(super) issuer: &'a [u8],
    pub(super) subject: &'a [u8],
    pub(super) public_key: &'a [u8],
    /// The start and the end of its validity, since the Unix epoch.
    validity: &'a [u8],
    signed: &'a [u8],
    algorithm: &'a [u8],
    signature: &'a [u8],
}

/// The contents of a certificate revocation list.
pub(super) struct RevocationList<'a> {
    pub(super) issuer: &'a [u8],
    pub(super) next_update: Option<Duration>,
    pub(super) serials: Vec<&'a [u8]>,
}

/// One attribute of a subject.
struct Attribute<'a> {
    name: String,
    value: &'a [u8],
}

/// Splits a sequence or set into its elements.
fn elements(encoded: &[u8]) -> Option<Vec<&[u8]>> {
    let (mut reader, mut elements) = (SliceReader::new(content(encoded)?).ok()?, Vec::new());
    while !reader.is_finished() {
        elements.push(reader.tlv_bytes().ok()?);
    }
    Some(elements)
}

fn content(encoded: &[u8]) -> Option<&[u8]> {
    AnyRef::from_der(encoded).ok().map(AnyRef::value)
}

fn tag(encoded: &[u8]) -> Option<Tag> {
    AnyRef::from_der(encoded).ok().map(|any| any.tag())
}

fn bits(encoded: &[u8]) -> Option<&[u8]> {
    BitStringRef::from_der(encoded).ok()?.as_bytes()
}

/// Returns the key in a `SubjectPublicKeyInfo`.
pub(crate) fn public_key_bits(info: &[u8]) -> Option<&[u8]> {
    bits(elements(info)?.pop()?)
}

/// Returns the `SubjectPublicKeyInfo` of a certificate.
pub(crate) fn public_key_info(certificate: &[u8]) -> Option<&[u8]> {
    Some(Certificate::parse(certificate)?.public_key)
}

fn time(encoded: &[u8]) -> Option<Duration> {
    let utc = UtcTime::from_der(encoded).map(|time| time.to_unix_duration());
    utc.or_else(|_| GeneralizedTime::from_der(encoded).map(|time| time.to_unix_duration())).ok()
}

impl<'a> Certificate<'a> {
    pub(super) fn parse(encoded: &'a [u8]) -> Option<Certificate<'a>> {
        let [signed, algorithm, signature] = elements(encoded)?[..] else { return None };
        let fields = elements(signed)?;
        let is_v1 = tag(fields.first()?)? == Tag::Integer;
        let [serial, _, issuer, validity, subject, public_key, ..] = fields[usize::from(!is_v1)..] else { return None };
        Some(Certificate { is_v1, serial, issuer, subject, public_key, validity, signed, algorithm, signature })
    }

    pub(super) fn is_valid_at(&self, now: Duration) -> bool {
        let times: Option<Vec<_>> = elements(self.validity).and_then(|times| times.into_iter().map(time).collect());
        matches!(times.as_deref(), Some([start, end]) if (*start..=*end).contains(&now))
    }

    /// Returns whether it may sign other certificates. Version 1 cannot say so, and counts if it is self-issued.
    pub(super) fn is_authority(&self) -> bool {
        if self.is_v1 { self.issuer == self.subject } else { self.ca_flag() == Some(true) }
    }

    fn ca_flag(&self) -> Option<bool> {
        let field = elements(self.signed)?.into_iter().find(|field| field.first() == Some(&EXTENSIONS_TAG))?;
        let mut extensions = elements(content(field)?)?.into_iter().filter_map(elements);
        let constraints = extensions.find(|parts| parts.first().copied() == Some(BASIC_CONSTRAINTS))?;
        let flag = elements(content(constraints.last().copied()?)?)?.first().copied()?;
        Some(tag(flag)? == Tag::Boolean && content(flag)?.iter().any(|byte| *byte != 0))
    }

    pub(super) fn is_signed_by(&self, issuer: &Certificate<'_>, known: &[&dyn SignatureVerificationAlgorithm]) -> bool {
        let named = known.iter().filter(|known| Some(known.signature_alg_id().as_ref()) == content(self.algorithm));
        let named: Vec<_> = named.copied().collect();
        self.issuer == issuer.subject && bits(self.signature).is_some_and(|it| issuer.verifies(self.signed, it, &named))
    }

    /// Returns whether this certificate's key has signed a message with one of these algorithms.
    pub(super) fn verifies(
        &self,
        message: &[u8],
        signature: &[u8],
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> bool {
        let Some([kind, key]) = elements(self.public_key).and_then(|it| <[_; 2]>::try_from(it).ok()) else {
            return false;
        };
        let mut suitable = algorithms.iter().filter(|it| Some(it.public_key_alg_id().as_ref()) == content(kind));
        bits(key).is_some_and(|key| suitable.any(|it| it.verify_signature(key, message, signature).is_ok()))
    }

    /// Returns the subject's attributes, grouped by relative distinguished name.
    fn attributes(&self) -> Option<Vec<Vec<Attribute<'a>>>> {
        let attribute = |encoded: &'a [u8]| {
            let [id, value] = elements(encoded)?[..] else { return None };
            let id = <ObjectIdentifier>::from_der(id).ok()?.to_string();
            let name = ATTRIBUTE_NAMES.iter().find(|(known, _)| *known == id).map(|(_, name)| (*name).to_owned());
            Some(Attribute { name: name.unwrap_or(id), value })
        };
        elements(self.subject)?.into_iter().map(|set| elements(set)?.into_iter().map(attribute).collect()).collect()
    }

    /// Returns the first common name of the subject.
    pub(super) fn common_name(&self) -> Option<String> {
        self.attributes()?.into_iter().flatten().find(|attribute| attribute.name == "CN")?.text()
    }

    /// Returns the subject as `openssl x509 -subject -nameopt RFC2253` prints it.
    pub(super) fn subject_name(&self) -> Option<String> {
        let mut name = String::new();
        for group in self.attributes()?.iter().rev() {
            for (index, attribute) in group.iter().rev().enumerate() {
                if !name.is_empty() {
                    name.push(if index == 0 { ',' } else { '+' });
                }
                name.extend([attribute.name.as_str(), "=", &escape(&attribute.text()?)]);
            }
        }
        Some(name)
    }
}

impl Attribute<'_> {
    fn text(&self) -> Option<String> {
        let bytes = content(self.value)?;
        match tag(self.value)? {
            Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::NumericString => {
                String::from_utf8(bytes.to_vec()).ok()
            }
            Tag::TeletexString => Some(bytes.iter().copied().map(char::from).collect()),
            Tag::BmpString => encoding_rs::UTF_16BE
                .decode_without_bom_handling_and_without_replacement(bytes)
                .map(std::borrow::Cow::into_owned),
            _ => None,
        }
    }
}

/// Escapes an attribute's value as in section 2.4 of RFC 2253.
fn escape(value: &str) -> String {
    let mut escaped = String::new();
    for (index, byte) in value.bytes().enumerate() {
        let is_special = b",+\"\\<>;".contains(&byte)
            || index == 0 && b"# ".contains(&byte)
            || index + 1 == value.len() && byte == b' ';
        let _ = match byte {
            _ if is_special => write!(escaped, "\\{}", char::from(byte)),
            b' '..=b'~' => write!(escaped, "{}", char::from(byte)),
            _ => write!(escaped, "\\{byte:02X}"),
        };
    }
    escaped
}

impl<'a> RevocationList<'a> {
    pub(super) fn parse(encoded: &'a [u8]) -> Option<RevocationList<'a>> {
        let fields = elements(elements(encoded)?.first()?)?;
        let has_version = tag(fields.first()?)? == Tag::Integer;
        let [_, issuer, _, ref optional @ ..] = fields[usize::from(has_version)..] else { return None };
        let entries = match optional.iter().find(|field| tag(field) == Some(Tag::Sequence)) {
            Some(entries) => elements(entries)?,
            None => Vec::new(),
        };
        let serials = entries.into_iter().map(|entry| elements(entry)?.first().copied()).collect::<Option<_>>()?;
        Some(RevocationList { issuer, next_update: optional.first().and_then(|field| time(field)), serials })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

    #[test]
    fn names_are_read_as_openssl_prints_them() {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, "#Müller, Inc. ");
        params.distinguished_name.push(DnType::CommonName, "pump 7");
        let made = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let certificate = Certificate::parse(made.der()).unwrap();
        assert_eq!(certificate.common_name().unwrap(), "pump 7");
        assert_eq!(certificate.subject_name().unwrap(), r"CN=pump 7,O=\#M\C3\BCller\, Inc.\ ");
        assert!((0..made.der().len()).all(|end| Certificate::parse(&made.der()[..end]).is_none()));
    }
}
