//! Checks the manual's guide to simulation against the program.

#[test]
fn the_guide_works_from_top_to_bottom() {
    let page = include_str!("../../../docs/guides/simulate.md");
    enroute_testkit::transcript::follow(page, env!("CARGO_BIN_EXE_netsim").as_ref());
}
