//! The fencing of producer ids.

use crate::support::{World, event};
use enroute_broker::Input;
use enroute_types::{BrokerId, Command, Position, ProducerClaim, Purpose, Refusal, Reply};

const OLD: u64 = 1;
const NEW: u64 = 2;

struct Home {
    world: World,
    id: BrokerId,
}

fn taken_over() -> Reply {
    Reply::Refused(Refusal::TakenOver { name: "meter".into() })
}

impl Home {
    fn start() -> Home {
        let mut world = World::new();
        Home { id: world.start_with_log("home"), world }
    }

    fn restart(&mut self, has_checkpoint: bool) {
        self.world.input(self.id, Input::Stored { upto: Position::default(), is_full: has_checkpoint });
        self.world.run();
        self.world.kill(self.id);
        self.world.start_with_log("home");
    }

    fn claim(&mut self, client: u64, token: Option<Position>) -> Result<ProducerClaim, Reply> {
        match self.world.call(self.id, client, Command::ClaimProducer { name: "meter".into(), token }) {
            Reply::ProducerClaim(claim) => Ok(*claim),
            refusal => Err(refusal),
        }
    }

    fn claim_without_token(&mut self, client: u64) {
        self.world.await_command(self.id, client, Command::Publisher { name: "meter".into() });
    }

    fn publish(&mut self, client: u64, numbers: impl IntoIterator<Item = u64>) -> Result<(), Reply> {
        numbers.into_iter().try_for_each(|number| {
            let request = self.world.publish_as(self.id, client, Purpose::Numbered(number), event("x", 1));
            match self.world.answer(self.id, client, request) {
                Reply::Published(_) => Ok(()),
                refusal => Err(refusal),
            }
        })
    }
}

#[test]
fn only_the_latest_claim_is_restored_after_a_restart() {
    for (has_checkpoint, publisher) in [(false, OLD), (false, NEW), (true, OLD), (true, NEW)] {
        let mut home = Home::start();
        let [old, new] = [OLD, NEW].map(|client| {
            let token = home.claim(client, None).unwrap().token;
            home.publish(client, (client == publisher).then_some(1)).unwrap();
            token
        });
        home.restart(has_checkpoint);
        assert_eq!(home.claim(OLD, old), Err(taken_over()));
        assert!(home.publish(OLD, [1]).is_err());
        assert_eq!(home.claim(NEW, new).unwrap().token, new);
        home.publish(NEW, 1..=2).unwrap();
        assert!(home.claim(OLD, None).unwrap().token > new);
    }
}

#[test]
fn a_connected_holder_is_protected_before_its_first_event() {
    let mut home = Home::start();
    let old = home.claim(OLD, None).unwrap().token;
    home.claim(NEW, None).unwrap();
    assert_eq!(home.claim(OLD, old), Err(taken_over()));
    home.publish(NEW, [1]).unwrap();
}

#[test]
fn a_client_without_tokens_repeats_its_own_events_but_not_those_of_a_successor() {
    let mut home = Home::start();
    let token = home.claim(NEW, None).unwrap().token;
    home.publish(NEW, 1..=2).unwrap();
    home.claim_without_token(OLD);
    home.publish(OLD, [3]).unwrap();
    home.restart(false);
    assert_eq!(home.claim(NEW, token), Err(taken_over()));
    home.claim_without_token(OLD);
    home.publish(OLD, 3..=4).unwrap();

    home.claim(NEW, None).unwrap();
    home.publish(NEW, [5]).unwrap();
    home.claim_without_token(OLD);
    assert_eq!([5, 6].map(|number| home.publish(OLD, [number])), [Err(taken_over()), Err(taken_over())]);
}

#[test]
fn the_digests_of_prefixes_last_until_the_id_is_deleted() {
    let mut home = Home::start();
    home.claim_without_token(OLD);
    home.publish(OLD, 1..=5).unwrap();
    home.restart(true);
    let digest = |count| (0..count).fold(0, |it, _| enroute_types::chain_digest(it, event("x", 1).as_bytes()));
    assert_eq!(home.claim(NEW, None).unwrap().prefixes, [1, 2, 4].map(|count| (count, digest(count))));
    assert_eq!(home.world.call(home.id, NEW, Command::DeleteProducer { name: "meter".into() }), Reply::Stored);
    assert_eq!(home.claim(NEW, None).unwrap().prefixes, []);
}
