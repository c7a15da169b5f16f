use super::*;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);
const TODAY: Duration = Duration::from_secs(1_800_000_000);

fn set(pauses: &mut Pauses, time: Duration) {
    pauses.on_own_clock(time.as_micros() as i64, Time(0));
}

/// A broker whose clock shows a time, and that has confirmed a subscription.
fn subscribed_at(time: Duration) -> Pauses {
    let mut pauses = Pauses::default();
    set(&mut pauses, time);
    pauses.note_confirmation();
    pauses
}

fn hub(run: u64, wall: Duration, uptime: Duration) -> Sighting {
    let id = EventId { origin: BrokerId(7), incarnation: run, sequence: 1 };
    let clocks = Clocks { wall: wall.as_secs(), uptime: Some(uptime), paused: Duration::ZERO };
    Sighting { id, clocks, transit: Duration::ZERO, is_from_leaf: false }
}

/// Passes a statement while links last, and returns the pause that it has shown. The broker's time stands still.
fn hear(pauses: &mut Pauses, peer: Sighting) -> Duration {
    let before = pauses.paused_since(Time(0));
    pauses.compare(peer, false, Time(0));
    pauses.paused_since(Time(0)) - before
}

/// The same for the first statement after the loss of all links.
fn reconnect(pauses: &mut Pauses, peer: Sighting) -> Duration {
    pauses.note_isolation();
    hear(pauses, peer)
}

#[test]
fn an_age_reaches_back_over_a_step_only_by_its_excess() {
    let (mut pauses, step) = (subscribed_at(TODAY), Time(0) + 10 * HOUR);
    pauses.on_own_clock((TODAY + 99 * HOUR).as_micros() as i64, step);
    let elapsed = |age: u32| pauses.least_elapsed(age * HOUR, step + HOUR);
    assert_eq!([elapsed(1), elapsed(50), elapsed(200)], [HOUR - HOUR / 100, HOUR, 99 * HOUR]);
    assert_eq!([Time(0), step + HOUR].map(|time| pauses.paused_since(time)), [99 * HOUR, Duration::ZERO]);
}

#[test]
fn setting_a_clock_or_turning_it_back_is_no_pause() {
    let mut pauses = Pauses::default();
    for time in [HOUR, 3 * HOUR] {
        set(&mut pauses, time);
    }
    pauses.note_confirmation();
    for time in [TODAY, TODAY - HOUR] {
        set(&mut pauses, time);
    }
    assert_eq!(pauses.paused_since(Time(0)), Duration::ZERO);
}

#[test]
fn a_step_that_catches_up_with_a_peer_is_no_second_pause() {
    let mut pauses = subscribed_at(TODAY);
    hear(&mut pauses, hub(1, TODAY, HOUR));
    assert_eq!(hear(&mut pauses, hub(1, TODAY + HOUR, 2 * HOUR)), HOUR);
    set(&mut pauses, TODAY + HOUR);
    assert_eq!(pauses.paused_since(Time(0)), HOUR);
}

#[test]
fn a_slow_clock_is_a_pause_only_after_a_confirmation() {
    let mut booting = Pauses::default();
    set(&mut booting, TODAY);
    assert_eq!(reconnect(&mut booting, hub(1, TODAY + HOUR, HOUR)), Duration::ZERO);
    assert_eq!(reconnect(&mut subscribed_at(TODAY), hub(1, TODAY + HOUR, HOUR)), HOUR + 2 * LEAD_TOLERANCE);
}

#[test]
fn a_first_peer_that_disagrees_means_any_pause_only_on_request() {
    for own in [HOUR, TODAY + HOUR] {
        assert_eq!(reconnect(&mut subscribed_at(own), hub(1, TODAY, HOUR)), LEAD_TOLERANCE);
        let mut pauses = subscribed_at(own);
        pauses.note_isolation();
        assert!(pauses.compare(hub(1, TODAY, HOUR), true, Time(0)) && pauses.is_start_doubted());
        assert_eq!(pauses.paused_since(Time(0)), UNKNOWN_LENGTH);
    }
}

#[test]
fn a_restarted_peer_has_to_agree_with_either_clock() {
    for (wall, length) in [(TODAY, LEAD_TOLERANCE), (TODAY - HOUR, LEAD_TOLERANCE), (TODAY - 2 * HOUR, UNKNOWN_LENGTH)]
    {
        let mut pauses = subscribed_at(TODAY - HOUR);
        hear(&mut pauses, hub(1, TODAY, HOUR));
        assert_eq!(reconnect(&mut pauses, hub(2, wall, SECOND)), length);
    }
}

#[test]
fn leaves_show_a_pause_once_and_slow_ones_show_none() {
    let mut pauses = subscribed_at(TODAY);
    for (run, time) in (1..).zip([TODAY - HOUR, TODAY, TODAY + HOUR, TODAY - HOUR, TODAY + HOUR]) {
        hear(&mut pauses, Sighting { is_from_leaf: true, ..hub(run, time, SECOND) });
    }
    assert_eq!(pauses.paused_since(Time(0)), HOUR + LEAD_TOLERANCE);
}

#[test]
fn the_uptime_of_a_peer_measures_a_pause_although_its_clock_is_turned_back() {
    for wall in [Duration::ZERO, TODAY - 3 * HOUR] {
        for length in [Duration::ZERO, SECOND, HOUR] {
            let mut pauses = subscribed_at(TODAY);
            hear(&mut pauses, hub(1, TODAY, HOUR));
            assert_eq!(reconnect(&mut pauses, hub(1, wall, HOUR + length)), length);
            assert_eq!(reconnect(&mut pauses, hub(1, wall, HOUR + length)), Duration::ZERO);
        }
    }
}

#[test]
fn a_right_clock_refutes_a_long_pause() {
    let mut pauses = subscribed_at(TODAY);
    hear(&mut pauses, hub(1, TODAY, HOUR));
    assert_eq!(hear(&mut pauses, hub(1, TODAY, 2 * HOUR)), 2 * LEAD_TOLERANCE);
}

#[test]
fn the_pause_of_a_peer_counts_here_too_but_is_not_stated_again() {
    let mut pauses = subscribed_at(TODAY);
    hear(&mut pauses, hub(1, TODAY, HOUR));
    let mut paused = hub(1, TODAY + 10 * SECOND, HOUR + 10 * SECOND);
    paused.clocks.paused = HOUR;
    assert_eq!(reconnect(&mut pauses, paused), HOUR + 10 * SECOND);
    assert_eq!(pauses.stated(), 10 * SECOND);
}

#[test]
fn a_leaf_with_a_wrong_clock_gives_a_lone_hub_no_long_pause() {
    let mut pauses = subscribed_at(TODAY);
    for (run, wall) in (1..100).zip([TODAY, Duration::ZERO, TODAY - HOUR].into_iter().cycle()) {
        reconnect(&mut pauses, Sighting { is_from_leaf: true, ..hub(run, wall, SECOND) });
    }
    assert_eq!(pauses.paused_since(Time(0)), LEAD_TOLERANCE * MAX_PAUSES as u32);
}

#[test]
fn a_long_pause_keeps_its_time_among_many_short_ones() {
    let mut pauses = Pauses::default();
    pauses.push(UNKNOWN_LENGTH, Time(0));
    for hour in 1..100 {
        pauses.push_error(SECOND, Time(0) + hour * HOUR);
    }
    assert_eq!(pauses.paused_since(Time(1)), SECOND * (MAX_PAUSES as u32 - 1));
}

#[test]
fn the_corrected_clock_of_a_hub_shows_a_pause_that_both_have_had() {
    let mut pauses = subscribed_at(TODAY);
    hear(&mut pauses, hub(1, TODAY, SECOND));
    assert_eq!(reconnect(&mut pauses, hub(1, TODAY + HOUR, SECOND)), HOUR);
    assert_eq!(reconnect(&mut pauses, hub(1, TODAY + HOUR, SECOND)), Duration::ZERO);
    assert_eq!(hear(&mut pauses, hub(1, TODAY + 2 * HOUR, SECOND)), Duration::ZERO, "a pause breaks the link");
}
