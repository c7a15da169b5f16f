//! The checkpoint of a real node with a large filter set, whose prefix travels between other batches.

use super::node::start;
use super::*;
use crate::store::Space;
use enroute_node::filter_set::FilterSet;
use enroute_node::{Client, Event, Filter, Mode, Node, Settings};
use entry::Record;

/// With their long literals, these filters fill four parts.
const FILTERS: usize = 1_000;
const LATENCY: Duration = Duration::from_millis(50);

fn filter(number: usize) -> Filter {
    format!("text = '{number:04000}'").parse().unwrap()
}

struct Leader {
    rig: Rig,
    _node: Node,
    client: Client,
    set: FilterSet,
    /// The index of the checkpoint's first part.
    first_part: usize,
}

impl Leader {
    /// Returns when the first part is committed. The age of the last segment causes the checkpoint.
    async fn in_checkpoint() -> Leader {
        Leader::with_followers_room(None).await
    }

    async fn with_followers_room(room: Option<u64>) -> Leader {
        let (rig, mut settings) = (Rig::new(1), Settings::default());
        settings.retention_age = Some(Duration::from_secs(8 * 60));
        rig.machine.set_members(Members { format: ENTRY_FORMAT, ..Members::default() });
        let node = start(&rig, settings).await.0;
        pass(Duration::from_secs(1)).await;
        let client = node.client().await.unwrap();
        let set = client.filter_set("alerts").await.unwrap();
        let report = set.put_many((0..FILTERS).map(|it| (it.to_string(), filter(it))).collect()).await.unwrap();
        assert!(report.refused.is_empty());
        rig.machine.set_members(Members { format: ENTRY_FORMAT, room, ..Members::default() });
        rig.script.lock().latency = LATENCY;
        let mut leader = Leader { rig, _node: node, client, set, first_part: 0 };
        leader.first_part = leader.wait_for('p').await;
        leader
    }

    /// A letter for each entry from the first part on: append, part, last part or discard.
    fn letters(&self) -> String {
        let letter = |entry: &Entry| match &entry.payload {
            EntryPayload::Normal(Command::Batch(batch)) => match batch.records().next() {
                Some(Record::Append { .. }) => 'a',
                Some(Record::CheckpointPart { remaining: 1.., .. }) => 'p',
                Some(Record::CheckpointPart { .. }) => 'l',
                Some(Record::DiscardParts) => 'd',
                _ => '-',
            },
            _ => '-',
        };
        self.rig.committed()[self.first_part..].iter().map(letter).collect()
    }

    /// Returns the index of the first entry with this letter.
    async fn wait_for(&self, letter: char) -> usize {
        for _ in 0..4_000 {
            if let Some(offset) = self.letters().find(letter) {
                return self.first_part + offset;
            }
            pass(LATENCY / 2).await;
        }
        panic!("there is no {letter} in {}", self.letters());
    }

    /// Adds filters until the checkpoint is complete, and returns how many of them were acknowledged before that.
    async fn edit_throughout(&self) -> usize {
        for edits in 0..100 {
            self.set.put(&format!("{edits}-late"), filter(edits)).await.unwrap();
            if self.letters().contains('l') {
                return edits;
            }
        }
        panic!("the checkpoint has no end: {}", self.letters());
    }
}

/// The number of filters that a replica has when it takes over.
async fn filters_after_failover(rig: &Rig) -> usize {
    let node = start(rig, Settings::default()).await.0;
    let set = node.client().await.unwrap().filter_set("alerts").await.unwrap();
    set.queue().show().await.unwrap().filters.unwrap() as usize
}

fn has_draft(rig: &Rig) -> bool {
    rig.store.files.dir().join("log/new").exists()
}

#[tokio::test(start_paused = true)]
async fn edits_are_acknowledged_during_a_checkpoint_and_survive_a_power_failure_after_any_part() {
    let leader = Leader::in_checkpoint().await;
    let edits = leader.edit_throughout().await;
    let (history, letters) = (leader.rig.committed(), leader.letters());
    assert!(edits > 0 && letters.matches('p').count() == 4, "{edits} edits in {letters}");
    let checkpoint = leader.rig.begin(NOW).await.recovered.checkpoint;
    assert!(checkpoint.len() > FILTERS * 4_000);

    let mut follower = Rig::new(2);
    for end in leader.first_part..=history.len() {
        follower.follow(&history[..end]).await;
        follower.snapshot().await;
        follower.numbers().await;
        follower = follower.after_power_failure();
    }
    follower.follow(&history).await;
    assert!(follower.begin(NOW).await.recovered.checkpoint == checkpoint);
    assert_eq!(filters_after_failover(&follower).await, FILTERS + edits + 1);
}

#[tokio::test(start_paused = true)]
async fn a_failover_keeps_the_edits_between_the_parts_and_removes_the_draft() {
    let (leader, successor) = (Leader::in_checkpoint().await, Rig::new(2));
    leader.set.put("late", filter(0)).await.unwrap();
    successor.follow(&leader.rig.committed()).await;
    successor.numbers().await;
    assert!(has_draft(&successor));
    assert_eq!(filters_after_failover(&successor).await, FILTERS + 1);
    assert!(!has_draft(&successor));
    assert!(successor.snapshot().await.meta.last_log_id.unwrap().index > leader.first_part as u64);
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_is_stored_although_its_draft_has_failed() {
    let (leader, follower) = (Leader::in_checkpoint().await, Rig::new(2));
    leader.wait_for('l').await;
    let history = leader.rig.committed();
    follower.follow(&history[..=leader.first_part]).await;
    follower.numbers().await;
    follower.disk.set_full(true);
    follower.follow(&history).await;
    pass(Duration::from_secs(3)).await;
    assert!(!has_draft(&follower));
    follower.disk.set_full(false);
    assert!(follower.begin(NOW).await.recovered.checkpoint == leader.rig.begin(NOW).await.recovered.checkpoint);
}

#[tokio::test(start_paused = true)]
async fn an_outdated_prefix_is_discarded() {
    let leader = Leader::in_checkpoint().await;
    leader.set.queue().delete().await.unwrap();
    leader.set.put("new", Filter::always()).await.unwrap();
    assert!(leader.wait_for('d').await < leader.wait_for('l').await);
    assert!(leader.rig.begin(NOW).await.recovered.checkpoint.len() < 4_000);
    assert_eq!(filters_after_failover(&leader.rig).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_that_no_longer_fits_does_not_prevent_snapshots() {
    let leader = Leader::in_checkpoint().await;
    let monitor = leader.rig.disk.disk().monitor;
    monitor.set_space(Some(Space { available: 1 << 20, reserve: 0 }));
    let discard = leader.wait_for('d').await;
    assert!(leader.rig.snapshot().await.meta.last_log_id.unwrap().index >= discard as u64);
    monitor.set_space(None);
    leader.wait_for('l').await;
    assert_eq!(filters_after_failover(&leader.rig).await, FILTERS);
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_events_does_not_hold_a_prefix_back() {
    let leader = Leader::in_checkpoint().await;
    let event = Event::builder().payload(vec![0; 256 << 10]).build().unwrap();
    let flood = (0..24).map(|_| leader.client.publish_as(Mode::Durable, event.clone()));
    futures::future::try_join_all(flood).await.unwrap();
    leader.wait_for('l').await;
    let letters = leader.letters();
    assert!(letters.rfind('p') < letters.rfind('a'), "{letters}");
}

#[tokio::test(start_paused = true)]
async fn an_import_does_not_outdate_a_prefix() {
    let leader = Leader::in_checkpoint().await;
    let in_every_page = (0..FILTERS).map(|it| (format!("{it}-late"), Filter::always()));
    let import = tokio::time::timeout(Duration::from_secs(1), leader.set.put_many(in_every_page.collect()));
    assert!(import.await.expect("the delays end with the checkpoint").unwrap().refused.is_empty());
    leader.wait_for('l').await;
    assert_eq!(leader.letters().replace(['a', '-'], ""), "ppppl");
    assert_eq!(filters_after_failover(&leader.rig).await, 2 * FILTERS);
}

#[tokio::test(start_paused = true)]
async fn followers_with_little_room_get_no_prefix() {
    let leader = Leader::with_followers_room(Some(1 << 20)).await;
    leader.edit_throughout().await;
    assert!(leader.letters().starts_with("pppl"), "{}", leader.letters());
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_is_due_precedes_the_parts_and_serves_a_new_replica() {
    let (leader, learner) = (Leader::in_checkpoint().await, Rig::new(2));
    leader.set.put("late", filter(0)).await.unwrap();
    let Snapshot { meta, snapshot } = leader.rig.snapshot().await;
    assert_eq!(meta.last_log_id.unwrap().index + 1, leader.first_part as u64);
    learner.machine.clone().install_snapshot(&meta, snapshot).await.unwrap();
    leader.wait_for('l').await;
    learner.follow(&leader.rig.committed()).await;
    assert_eq!(filters_after_failover(&learner).await, FILTERS + 1);
}
