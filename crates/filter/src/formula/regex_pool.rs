//! Compiles each regular expression of one filter once, and adds up their sizes.

use super::{Check, CheckKind};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Default)]
pub(crate) struct RegexPool {
    by_text: BTreeMap<Box<str>, Arc<Check>>,
    pub(crate) compiled_bytes: usize,
    pub(crate) width: usize,
}

impl RegexPool {
    pub(crate) fn len(&self) -> usize {
        self.by_text.len()
    }

    /// Fails as [`Check::new`] does.
    pub(crate) fn compile(&mut self, text: &str) -> Result<Arc<Check>, String> {
        if let Some(known) = self.by_text.get(text) {
            return Ok(Arc::clone(known));
        }
        let check = Arc::new(Check::new(CheckKind::Matches, text)?);
        self.compiled_bytes += check.compiled_bytes();
        self.width += check.width();
        self.by_text.insert(text.into(), Arc::clone(&check));
        Ok(check)
    }
}
