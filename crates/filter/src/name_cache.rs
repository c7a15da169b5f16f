//! Interning of attribute names. A few names appear in nearly all filters, and should be allocated once.

use std::array;
use std::cell::RefCell;
use std::sync::Arc;

/// Number of slots in each thread's cache. A name evicts the previous one in its slot.
const SLOTS: usize = 64;

thread_local! {
    static NAMES: RefCell<[Arc<str>; SLOTS]> = RefCell::new(array::from_fn(|_| Arc::default()));
}

/// Returns a shared copy of the name, reusing the allocation if it is still in this thread's cache.
pub(crate) fn intern(name: &str) -> Arc<str> {
    let hash = name.bytes().fold(0_usize, |hash, byte| hash.wrapping_mul(31) + usize::from(byte));
    NAMES.with_borrow_mut(|names| {
        let known = &mut names[hash % SLOTS];
        if **known != *name {
            *known = name.into();
        }
        Arc::clone(known)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_in_memory_once_and_different_names_stay_different() {
        assert!(Arc::ptr_eq(&intern("price"), &intern("price")));
        let names: Vec<String> = (0..1_000).map(|number| format!("n{number}")).collect();
        assert!(names.iter().all(|name| *intern(name) == **name));
    }
}
