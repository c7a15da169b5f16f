//! The table of named cases in `testdata/cases.txt`.

use crate::checked::CheckedIndex;
use enroute_testkit::match_cases;

#[test]
fn both_engines_answer_every_case() {
    let (cases, mut alone, mut together) = (match_cases(), CheckedIndex::default(), CheckedIndex::default());
    for (id, case) in (0..).zip(&cases) {
        assert!(alone.insert(0, 0, &case.filter) && together.insert(id, id, &case.filter));
        assert_eq!(alone.matches(&case.event) == [0], case.matches, "{}, alone", case.name);
        assert!(alone.remove(0));
    }
    for (id, case) in (0..).zip(&cases) {
        assert_eq!(together.matches(&case.event).contains(&id), case.matches, "{}, among all", case.name);
    }
}
