//! Filters that a replica of an earlier release could not read.

use super::*;

#[test]
fn a_cast_is_stored_only_when_all_replicas_read_it() {
    let (mut home, filter) = (Home::new(), parse("CAST(n AS INTEGER) > 0"));
    let attach = |home: &mut Home| rejection(&home.attach_with(1, |it| it.filter = Some(filter.clone())));
    home.world.input_ext(home.id, InputExt::OlderReplica(true));
    let create = DurableCommand::Create { filter: filter.clone(), start: StartPosition::End, options: options(|_| {}) };
    assert_eq!(rejection(&home.call(create).unwrap_err()), Some(RejectionKind::Unsupported));
    assert_eq!(attach(&mut home), Some(RejectionKind::Unsupported));
    home.create("n > 5");
    assert_eq!(attach(&mut home), Some(RejectionKind::Unsupported));
    home.world.input_ext(home.id, InputExt::OlderReplica(false));
    assert_eq!(attach(&mut home), None);
    home.publish([0, 1]);
    assert_eq!(home.received(1), [1]);
}
