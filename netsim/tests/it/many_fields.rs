//! Scenarios that use many fields and steps at once.

use crate::run_file;

#[test]
fn scenarios_with_many_fields_run() {
    for name in ["many-fields.toml", "clone.toml"] {
        let report = run_file("testdata", name);
        assert!(report.total.received > 0, "{name}: {report}");
    }
}
