//! A key of a queue group must not stall when a fault loses one of its events, or the reply to one.

use crate::run_file;

#[test]
fn a_key_resumes_after_a_frame_is_lost() {
    for name in ["group-key-lost-event.toml", "group-key-lost-return.toml", "group-key-holder-restarts.toml"] {
        run_file("testdata", name);
    }
}
