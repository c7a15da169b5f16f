//! Password files as `mosquitto_passwd` writes them, with one `NAME:HASH` per line.
//!
//! | hash | algorithm |
//! | --- | --- |
//! | `$6$SALT$HASH` | SHA-512 of the password and the salt |
//! | `$7$ITERATIONS$SALT$HASH` | PBKDF2 with HMAC-SHA-512 |
//! | `$argon2id$v=19$m=KIB,t=PASSES,p=LANES$SALT$HASH` | Argon2id |

use super::lines;
use crate::token::random_bytes;
use argon2::{Algorithm, Argon2, Block, Params, Version};
use data_encoding::{BASE64, BASE64_NOPAD};
use ring::pbkdf2::{self, PBKDF2_HMAC_SHA512};
use sha2::{Digest, Sha256, Sha512};
use std::collections::HashMap;
use std::fmt;
use std::num::NonZeroU32;
use std::sync::{Arc, LazyLock, OnceLock};
use tokio::sync::Semaphore;

/// The length of a SHA-512 hash, and of the hashes of PBKDF2.
const HASH_BYTES: usize = 64;
/// PBKDF2 with this many iterations takes about a millisecond. It is the default of Mosquitto 2.1.
const MAX_CHEAP_ITERATIONS: u32 = 1_000;
/// The iterations of a new hash, as OWASP recommends for PBKDF2 with SHA-512.
const NEW_ITERATIONS: NonZeroU32 = NonZeroU32::new(210_000).unwrap();
/// Maximum memory of one Argon2 hash, in KiB.
const MAX_ARGON2_KIB: u32 = 1 << 20;

/// The users of a password file.
#[derive(Debug)]
pub(crate) struct PasswordFile(HashMap<String, Arc<PasswordHash>>);

/// The stored form of one user's password.
pub(crate) struct PasswordHash {
    method: Method,
    salt: Vec<u8>,
    hash: Vec<u8>,
    /// A fingerprint of the password once it has been verified, so that reconnecting devices are not hashed again.
    verified: OnceLock<[u8; 32]>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Method {
    Sha512,
    Pbkdf2(NonZeroU32),
    Argon2id(Version, Params),
}

/// Verifies passwords on blocking threads, a few at a time. Cheap hashes have a queue of their own, so that they never
/// wait for expensive ones.
#[derive(Debug)]
pub(crate) struct Verifier {
    cheap: Arc<Semaphore>,
    expensive: Arc<Semaphore>,
}

impl PasswordFile {
    /// Parses a file. An error names the line but does not quote it, because it may hold a plaintext password.
    pub(crate) fn parse(bytes: &[u8]) -> Result<PasswordFile, String> {
        let mut users = HashMap::new();
        for line in lines(bytes) {
            let (number, line) = line?;
            let entry = line.split_once(':').map(|(name, hash)| (name.trim(), hash.trim()));
            let Some((name, hash)) = entry.filter(|(name, _)| !name.is_empty()) else {
                return Err(format!("line {number}: expected NAME:HASH"));
            };
            let hash = PasswordHash::parse(hash).map(Arc::new).ok_or_else(|| {
                format!(
                    "line {number}: the password of {name:?} is not a valid $6$, $7$ or $argon2id$ hash; \
                     `mosquitto_passwd -U` hashes a file of plaintext passwords"
                )
            })?;
            if users.insert(name.to_owned(), Arc::clone(&hash)).is_some_and(|earlier| earlier != hash) {
                return Err(format!("line {number}: {name:?} already has another password; delete one of the lines"));
            }
        }
        Ok(PasswordFile(users))
    }

    pub(crate) fn get(&self, user: &str) -> Option<&Arc<PasswordHash>> {
        self.0.get(user)
    }
}

impl PasswordHash {
    fn parse(text: &str) -> Option<PasswordHash> {
        let fields: Vec<&str> = text.split('$').collect();
        let (method, salt, hash) = match fields[..] {
            ["", "6", salt, hash] => (Method::Sha512, salt, hash),
            ["", "7", iterations, salt, hash] => (Method::Pbkdf2(iterations.parse().ok()?), salt, hash),
            ["", "argon2id", version, costs, salt, hash] => (argon2id(version, costs)?, salt, hash),
            _ => return None,
        };
        let decode = |text: &str| BASE64_NOPAD.decode(text.trim_end_matches('=').as_bytes()).ok();
        let (salt, hash) = (decode(salt)?, decode(hash)?);
        let is_complete = match method {
            Method::Sha512 | Method::Pbkdf2(_) => hash.len() == HASH_BYTES,
            Method::Argon2id(..) => hash.len() >= 16 && salt.len() >= argon2::MIN_SALT_LEN,
        };
        is_complete.then(|| PasswordHash { method, salt, hash, verified: OnceLock::new() })
    }

    fn is_cheap(&self) -> bool {
        match self.method {
            Method::Sha512 => true,
            Method::Pbkdf2(iterations) => iterations.get() <= MAX_CHEAP_ITERATIONS,
            Method::Argon2id(..) => false,
        }
    }

    /// Returns whether this password has been verified before. A wrong one still costs a whole hash.
    fn is_verified(&self, password: &[u8]) -> bool {
        self.verified.get() == Some(&self.fingerprint(password))
    }

    /// Hashes the password and compares the result. This can take seconds.
    fn matches(&self, password: &[u8]) -> bool {
        let mut hash = vec![0; self.hash.len()];
        match &self.method {
            Method::Sha512 => hash = Sha512::new().chain_update(password).chain_update(&self.salt).finalize().to_vec(),
            Method::Pbkdf2(rounds) => pbkdf2::derive(PBKDF2_HMAC_SHA512, *rounds, &self.salt, password, &mut hash),
            Method::Argon2id(version, params) => {
                let memory = vec![Block::default(); params.block_count()];
                let argon2 = Argon2::new(Algorithm::Argon2id, *version, params.clone());
                if argon2.hash_password_into_with_memory(password, &self.salt, &mut hash, memory).is_err() {
                    return false;
                }
            }
        }
        let is_match = self.fingerprint(&hash) == self.fingerprint(&self.hash);
        if is_match {
            self.verified.get_or_init(|| self.fingerprint(password));
        }
        is_match
    }

    /// Returns a digest under a secret key. The time that it takes to compare two of them reveals nothing.
    fn fingerprint(&self, bytes: &[u8]) -> [u8; 32] {
        static KEY: LazyLock<[u8; 32]> = LazyLock::new(random_bytes);
        Sha256::new().chain_update(*KEY).chain_update(&self.salt).chain_update(bytes).finalize().into()
    }
}

fn argon2id(version: &str, costs: &str) -> Option<Method> {
    let version = Version::try_from(version.strip_prefix("v=")?.parse::<u32>().ok()?).ok()?;
    let mut costs = costs.split(',');
    let mut next = |name: &str| costs.next()?.strip_prefix(name)?.parse::<u32>().ok();
    let memory = next("m=")?;
    let passes = next("t=")?;
    let lanes = next("p=")?;
    if memory > MAX_ARGON2_KIB || lanes > Params::MAX_P_COST {
        return None;
    }
    Some(Method::Argon2id(version, Params::new(memory, passes, lanes, None).ok()?))
}

impl PartialEq for PasswordHash {
    fn eq(&self, other: &PasswordHash) -> bool {
        (&self.method, &self.salt, &self.hash) == (&other.method, &other.salt, &other.hash)
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PasswordHash").field("method", &self.method).finish_non_exhaustive()
    }
}

/// Hashes a password for a password file, with a random salt. Mosquitto 2 reads the result too.
pub fn hash_password(password: &[u8]) -> String {
    let (salt, mut hash) = (random_bytes::<12>(), [0; HASH_BYTES]);
    pbkdf2::derive(PBKDF2_HMAC_SHA512, NEW_ITERATIONS, &salt, password, &mut hash);
    format!("$7${NEW_ITERATIONS}${}${}", BASE64.encode(&salt), BASE64.encode(&hash))
}

impl Default for Verifier {
    fn default() -> Verifier {
        // Half of the cores stay free for messages. The upper limit bounds the memory of Argon2.
        let threads = (std::thread::available_parallelism().map_or(1, usize::from) / 2).clamp(1, 4);
        Verifier { cheap: Arc::new(Semaphore::new(threads)), expensive: Arc::new(Semaphore::new(threads)) }
    }
}

impl Verifier {
    /// Returns whether a password is right. Cancelling the future leaves the queue.
    pub(crate) async fn verify(&self, hash: &Arc<PasswordHash>, password: &[u8]) -> bool {
        if hash.is_verified(password) {
            return true;
        }
        let queue = if hash.is_cheap() { &self.cheap } else { &self.expensive };
        let permit = Arc::clone(queue).acquire_owned().await;
        let (hash, password) = (Arc::clone(hash), password.to_vec());
        let verify = move || {
            let _permit = permit;
            hash.is_verified(&password) || hash.matches(&password)
        };
        tokio::task::spawn_blocking(verify).await.unwrap_or(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    /// Each user's password is `secret`.
    const FILE: &str = include_str!("../../testdata/passwords.txt");

    #[test]
    fn every_format_accepts_only_its_password() {
        let saved_on_windows = format!("\u{feff}{}", FILE.replace('\n', "\r\n"));
        for text in [FILE, &saved_on_windows] {
            let file = PasswordFile::parse(text.as_bytes()).unwrap();
            for user in ["sha512", "pbkdf2", "long salt", "argon2id"] {
                let hash = file.get(user).unwrap();
                assert!(!hash.matches(b"Secret") && !hash.matches(b"") && !hash.is_verified(b"secret"), "{user}");
                assert!(hash.matches(b"secret") && hash.is_verified(b"secret") && !hash.is_verified(b""), "{user}");
            }
        }
    }

    #[test]
    fn errors_name_the_line_and_never_the_password() {
        let other = format!("sha512:$6$AAAA${}", BASE64.encode(&[0; HASH_BYTES]));
        let huge = "ann:$argon2id$v=19$m=99999999,t=1,p=1$AAAAAAAAAAAAAAAA$AAAAAAAAAAAAAAAAAAAAAAAA";
        for line in ["hunter2", "ann:hunter2", "ann:", ":hunter2", "ann:$7$0$AAAA$AAAA", "ann:$6$AAAA$", huge, &other] {
            let error = PasswordFile::parse(format!("{FILE}{line}").as_bytes()).unwrap_err();
            assert!(error.starts_with(&format!("line {}:", FILE.lines().count() + 1)), "{line}: {error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
    }

    #[tokio::test]
    async fn cheap_and_known_passwords_do_not_wait_for_expensive_ones() {
        let (file, verifier) = (PasswordFile::parse(FILE.as_bytes()).unwrap(), Verifier::default());
        let expensive = file.get("argon2id").unwrap();
        assert!(verifier.verify(expensive, b"secret").await);
        verifier.expensive.forget_permits(usize::MAX);
        assert_eq!(verifier.verify(expensive, b"wrong").now_or_never(), None);
        assert!(verifier.verify(expensive, b"secret").await);
        assert!(verifier.verify(file.get("pbkdf2").unwrap(), b"secret").await);
    }
}
