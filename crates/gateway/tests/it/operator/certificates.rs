//! Client certificates.

use super::{Device, Files, NOT_AUTHORIZED, PASSWORDS, login, reload};
use crate::site::Site;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, CertifiedKey, DnType, IsCa,
    KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd, generate_simple_self_signed,
};
use rmqtt_codec::v5::Connect;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::{self, SingleCertAndKey};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion, version};

/// A certificate and a key in PEM format.
type Identity = (String, String);
type Authority = CertifiedIssuer<'static, KeyPair>;

/// A gateway with one TLS listener.
struct Fixture {
    site: Site,
    settings: String,
    server: CertifiedKey<KeyPair>,
}

fn authority() -> Authority {
    authority_until(2099)
}

fn authority_until(year: i32) -> Authority {
    let (mut params, key_pair) = (CertificateParams::default(), KeyPair::generate().unwrap());
    (params.is_ca, params.not_after) = (IsCa::Ca(BasicConstraints::Unconstrained), date_time_ymd(year, 1, 1));
    Authority::self_signed(params, key_pair).unwrap()
}

fn issue(authority: &Authority, name: &str, serial: u64) -> Identity {
    let (mut params, key) = (CertificateParams::new(["device".to_owned()]).unwrap(), KeyPair::generate().unwrap());
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(serial.into());
    (params.signed_by(&key, authority).unwrap().pem(), key.serialize_pem())
}

fn revocation_list(authority: &Authority, serial: u64, until: i32) -> String {
    let this_update = date_time_ymd(2020, 1, 1);
    let (serial_number, revocation_time) = (serial.into(), this_update);
    let revoked = RevokedCertParams { serial_number, revocation_time, reason_code: None, invalidity_date: None };
    let params = CertificateRevocationListParams {
        this_update,
        next_update: date_time_ymd(until, 1, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![revoked],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    params.signed_by(authority).unwrap().pem().unwrap()
}

impl Fixture {
    async fn start(files: &Files, settings: &str) -> Fixture {
        let server = generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let tls = files.setting("certificate", &server.cert.pem())
            + &files.setting("key", &server.signing_key.serialize_pem());
        let settings = format!("[[listeners]]\naddress = '127.0.0.1:0'\n{tls}{settings}");
        Fixture { site: Site::mqtt(&settings).await, settings, server }
    }

    async fn connect(&self, identity: Option<&Identity>, connect: Connect) -> Result<Device, Option<u8>> {
        self.connect_with(&version::TLS13, identity, connect).await
    }

    async fn connect_with(
        &self,
        version: &'static SupportedProtocolVersion,
        identity: Option<&Identity>,
        connect: Connect,
    ) -> Result<Device, Option<u8>> {
        let mut roots = RootCertStore::empty();
        roots.add(self.server.cert.der().clone()).unwrap();
        let builder = ClientConfig::builder_with_provider(enroute_crypto::provider().into());
        let builder = builder.with_protocol_versions(&[version]).unwrap().with_root_certificates(roots);
        let config = match identity {
            None => builder.with_no_client_auth(),
            // This way rustls checks neither the certificate's version nor that the key belongs to it.
            Some((certificate, key)) => {
                let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
                let key = builder.crypto_provider().key_provider.load_private_key(key).unwrap();
                let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()];
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(sign::CertifiedKey::new(chain, key))))
            }
        };
        let stream = TcpStream::connect(self.site.gateway.listeners()[0].1).await.unwrap();
        let stream = TlsConnector::from(Arc::new(config)).connect("localhost".try_into().unwrap(), stream).await;
        Device::over(stream.map_err(|_| None)?, connect).await
    }
}

#[tokio::test]
async fn a_certificate_names_the_user_until_it_is_revoked() {
    let (files, ca) = (Files::new("certificates"), authority());
    let trust = files.setting("client_ca", &ca.pem()) + &files.setting("client_crl", &revocation_list(&ca, 9, 2099));
    let acl = files.setting("acl_file", "pattern write users/%u");
    let fixture = Fixture::start(&files, &format!("{trust}{acl}user_from_certificate = 'common_name'")).await;
    let (ann, bob) = (issue(&ca, "ann", 1), issue(&ca, "bob", 2));
    let mut first = fixture.connect(Some(&ann), login("a", Some("bob"), None)).await.unwrap();
    let mut second = fixture.connect(Some(&bob), login("b", None, None)).await.unwrap();
    assert!(first.publish("users/ann").await && !first.publish("users/bob").await);
    for identity in [None, Some(&issue(&authority(), "ann", 1)), Some(&issue(&ca, "ann", 9))] {
        assert_eq!(fixture.connect(identity, login("c", None, None)).await.err(), Some(None));
    }
    assert!(Device::new(&fixture.site, "plain", None).await.is_connected().await);

    files.setting("client_crl", &revocation_list(&ca, 1, 2099));
    reload(&fixture.site, &fixture.settings);
    assert!(!first.is_connected().await && second.is_connected().await);
    files.setting("client_crl", &revocation_list(&ca, 1, 2021));
    reload(&fixture.site, &fixture.settings);
    assert!(fixture.connect(Some(&bob), login("c", None, None)).await.is_err(), "the list has expired");
    files.setting("client_ca", &authority().pem());
    reload(&fixture.site, &fixture.settings);
    assert!(!second.is_connected().await);
}

#[tokio::test]
async fn a_client_without_an_optional_certificate_needs_a_password() {
    let (files, ca) = (Files::new("optional"), authority());
    let users = files.setting("client_ca", &ca.pem()) + &files.setting("password_file", PASSWORDS);
    let settings = format!("{users}client_certificate_optional = true\nuser_from_certificate = 'subject'");
    let fixture = Fixture::start(&files, &settings).await;
    assert!(fixture.connect(Some(&issue(&ca, "ann", 1)), login("a", None, None)).await.is_ok());
    assert!(fixture.connect(None, login("a", Some("pbkdf2"), Some("secret"))).await.is_ok());
    assert_eq!(fixture.connect(None, login("a", None, None)).await.err(), Some(Some(NOT_AUTHORIZED)));
}

#[tokio::test]
async fn an_expired_authority_admits_no_client() {
    let (files, expired, valid) = (Files::new("expired-authority"), authority_until(2021), authority());
    let trust = files.setting("client_ca", &format!("{}{}", expired.pem(), valid.pem()));
    let fixture = Fixture::start(&files, &trust).await;
    for (authority, is_accepted) in [(&expired, false), (&valid, true)] {
        let result = fixture.connect(Some(&issue(authority, "ann", 1)), login("a", None, None)).await;
        assert_eq!(result.is_ok(), is_accepted);
    }
}

#[tokio::test]
async fn a_trusted_certificate_that_is_no_authority_admits_only_itself() {
    let (files, ca) = (Files::new("pinned"), authority());
    for is_ca in [IsCa::NoCa, IsCa::ExplicitNoCa] {
        let mut params = CertificateParams::new(["device".to_owned()]).unwrap();
        let key_pair = KeyPair::generate().unwrap();
        params.distinguished_name.push(DnType::CommonName, "pump");
        params.is_ca = is_ca;
        let pump = Authority::self_signed(params, key_pair).unwrap();
        let trust = files.setting("client_ca", &format!("{}{}", pump.pem(), ca.pem()));
        let fixture = Fixture::start(&files, &trust).await;
        let own = (pump.pem(), pump.key().serialize_pem());
        for (identity, is_accepted) in [(own, true), (issue(&ca, "ann", 1), true), (issue(&pump, "ann", 1), false)] {
            let result = fixture.connect(Some(&identity), login("a", None, None)).await;
            assert_eq!(result.is_ok(), is_accepted, "{}", identity.0);
        }
    }
}

#[tokio::test]
async fn a_certificate_of_version_1_needs_its_authority_its_key_and_its_dates() {
    let files = Files::new("version-1");
    let key = include_str!("../../../testdata/version-1/client.key");
    let identity = |certificate: &str, key: &str| (certificate.to_owned(), key.to_owned());
    let valid = include_str!("../../../testdata/version-1/valid.pem");
    let trust = files.setting("client_ca", include_str!("../../../testdata/version-1/authority.pem"));
    let fixture = Fixture::start(&files, &trust).await;
    for version in [&version::TLS12, &version::TLS13] {
        for (identity, is_accepted) in [
            (identity(valid, key), true),
            (identity(valid, &KeyPair::generate().unwrap().serialize_pem()), false),
            (identity(include_str!("../../../testdata/version-1/forged.pem"), key), false),
            (identity(include_str!("../../../testdata/version-1/expired.pem"), key), false),
        ] {
            let result = fixture.connect_with(version, Some(&identity), login("a", None, None)).await;
            assert_eq!(result.is_ok(), is_accepted, "{version:?} {}", identity.0);
        }
    }
}
