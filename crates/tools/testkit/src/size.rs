//! The two sizes of a search.

/// Returns `long` if `ENROUTE_TEST_SIZE` is `long`, as in `./check long`, and otherwise `short`.
///
/// Use it for a number of seeds, cases or rounds. A test that needs its size to reach a limit or a rare state has only
/// that size.
///
/// # Panics
///
/// If the variable is set to anything but `short` or `long`.
pub fn size<T>(short: T, long: T) -> T {
    match std::env::var_os("ENROUTE_TEST_SIZE") {
        None => short,
        Some(size) if size == "short" => short,
        Some(size) if size == "long" => long,
        Some(size) => panic!("ENROUTE_TEST_SIZE must be short or long, not {size:?}"),
    }
}
