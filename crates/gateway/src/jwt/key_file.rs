//! The current keys of an issuer, which follow its key file.

use super::keys::{self, ListedKey};
use super::refusals::Reason;
use crate::config::Issuer;
use crate::error::GatewayError;
use enroute_types::Problem;
use jsonwebtoken::{Algorithm, Validation};
use parking_lot::{Mutex, RwLock};
use serde::de::IgnoredAny;
use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The time for which a changed file must stay the same. A half-written one can be valid, but lack keys.
const SETTLE_TIME: Duration = Duration::from_millis(200);

/// The text of a file, or the reason why it cannot be read.
type Contents = Result<String, String>;

pub(super) struct KeyFile {
    issuer: Arc<Issuer>,
    algorithm: Algorithm,
    validation: Validation,
    /// The contents at the last reading. The lock keeps an older reading from overtaking a newer one.
    contents: Mutex<Contents>,
    /// The reason why those contents are not in use.
    error: Mutex<Option<String>>,
    /// Each key, with the parent of the cancellation tokens of its grants.
    keys: RwLock<Vec<(ListedKey, CancellationToken)>>,
    /// The parent of the keys' tokens.
    revoked: CancellationToken,
}

fn read(path: &Path) -> Contents {
    std::fs::read_to_string(path).map_err(|error| error.to_string())
}

/// Applies the files that have changed. This blocks the thread.
pub(super) fn reread<'a>(files: impl Iterator<Item = &'a KeyFile>) {
    let (mut by_path, mut changed) = (HashMap::new(), Vec::new());
    for file in files {
        let path = &file.issuer.key_file;
        // A pipe can be read only once.
        let contents = by_path.entry(path).or_insert_with(|| (path.is_file() || !path.exists()).then(|| read(path)));
        changed.extend(contents.as_ref().filter(|it| **it != *file.contents.lock()).map(|it| (file, it.clone())));
    }
    if !changed.is_empty() {
        std::thread::sleep(SETTLE_TIME); // sleep: lets the writer finish
    }
    for (file, contents) in changed {
        let mut last = file.contents.lock();
        if read(&file.issuer.key_file) == contents {
            file.apply(&mut last, contents);
        }
    }
}

impl KeyFile {
    pub(super) fn load(issuer: Arc<Issuer>, algorithm: Algorithm) -> Result<KeyFile, GatewayError> {
        // The library checks only the algorithm and the signature. It would round times, and ignore invalid ones.
        let mut validation = Validation::new(algorithm);
        validation.required_spec_claims.clear();
        (validation.validate_exp, validation.validate_aud) = (false, false);
        let contents = Mutex::new(read(&issuer.key_file));
        let file = KeyFile {
            issuer,
            algorithm,
            validation,
            contents,
            error: Mutex::default(),
            keys: RwLock::default(),
            revoked: CancellationToken::new(),
        };
        let installed = file.install(&file.contents.lock());
        installed.map_err(|reason| GatewayError::File { file: file.issuer.key_file.clone(), reason })?;
        Ok(file)
    }

    /// Takes over a later reading of the same file.
    pub(super) fn update_from(&self, later: &KeyFile) {
        self.apply(&mut self.contents.lock(), later.contents.lock().clone());
    }

    fn apply(&self, last: &mut Contents, contents: Contents) {
        if *last == contents {
            return;
        }
        let Issuer { issuer, key_file: file, .. } = &*self.issuer;
        let error = self.install(&contents).err();
        match &error {
            Some(error) => {
                tracing::warn!(issuer, ?file, error, "a key file is invalid, so its previous keys still apply")
            }
            None => tracing::info!(issuer, ?file, "read a changed key file"),
        }
        (*last, *self.error.lock()) = (contents, error);
    }

    /// Replaces the keys, and revokes the grants of those that are gone.
    fn install(&self, contents: &Contents) -> Result<(), String> {
        let listed = keys::parse(contents.as_ref().map_err(String::clone)?, self.algorithm, &self.issuer.issuer)?;
        let mut keys = self.keys.write();
        let previous = std::mem::take(&mut *keys);
        for new in listed {
            let same = previous.iter().chain(&*keys).find(|(other, _)| other.key == new.key);
            let revoked = same.map_or_else(|| self.revoked.child_token(), |(_, revoked)| revoked.clone());
            keys.push((new, revoked));
        }
        for (_, revoked) in previous.iter().filter(|(old, _)| keys.iter().all(|(new, _)| new.key != old.key)) {
            revoked.cancel();
        }
        Ok(())
    }

    /// Revokes the grants of all keys, including later ones.
    pub(super) fn revoke(&self) {
        self.revoked.cancel();
    }

    /// Checks a token's signature, and returns the cancellation token for its grant. The key id only decides which key
    /// is tried first, because neither a token nor a file needs to have ids.
    pub(super) fn verify(&self, token: &str, key_id: Option<&str>) -> Result<CancellationToken, Reason> {
        let keys = self.keys.read();
        let (named, others): (Vec<_>, Vec<_>) = keys.iter().partition(|(key, _)| key.id.as_deref() == key_id);
        for (ListedKey { key, .. }, revoked) in named.iter().chain(&others) {
            if jsonwebtoken::decode::<IgnoredAny>(token, &key.decoding_key(), &self.validation).is_ok() {
                return Ok(revoked.child_token());
            }
        }
        Err(if key_id.is_some() && named.is_empty() { Reason::UnknownKey } else { Reason::Signature })
    }

    pub(super) fn problem(&self) -> Option<Problem> {
        let cause =
            format!("the key file {} is invalid: {}", self.issuer.key_file.display(), self.error.lock().as_ref()?);
        Some(Problem::new("key_file_invalid", cause, "repair it before a restart; until then, its previous keys apply"))
    }
}
