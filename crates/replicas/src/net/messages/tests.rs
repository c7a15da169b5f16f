//! The bytes of each message in protocol 1. They must never change.

use super::{Appended, Progress, Request, Response};
use crate::machine::Command;
use crate::net::protocol::{decode, encode};
use crate::store::{Manifest, Offer};
use crate::types::{Entry, LogId, Member, ReplicaId, StoredMembership, Types, Vote};
use crate::wire;
use data_encoding::HEXLOWER;
use openraft::raft::{
    AppendEntriesRequest, AppendError, ConflictHint, TransferLeaderError, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};
use openraft::{EntryPayload, Membership};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt::Debug;

const VOTE: &str = "fb2c01 fd0807060504030201 01";
const MEMBERSHIP: &str = "02 0101 020102 03 01 03613a31 02 03623a31 03 03633a31";

fn vote() -> Vote {
    Vote::new_committed(300, ReplicaId(0x0102_0304_0506_0708))
}

fn id(index: u64) -> LogId {
    LogId::new(Vote::new(5, ReplicaId(6)).leader_id, index)
}

/// A change of voters, with a learner.
fn membership() -> Membership<ReplicaId, Member> {
    let members = (1..).map(ReplicaId).zip(["a:1", "b:1", "c:1"].map(|address| Member { address: address.into() }));
    let voters = vec![[ReplicaId(1)].into(), [ReplicaId(1), ReplicaId(2)].into()];
    Membership::new(voters, BTreeMap::from_iter(members)).unwrap()
}

fn bytes(hex: &str) -> Vec<u8> {
    HEXLOWER.decode(hex.replace(' ', "").as_bytes()).unwrap()
}

/// Checks that `value` is sent as `hex`, and is read from it even if a later release has appended something.
#[track_caller]
fn check<T: Clone + Debug, M: Serialize + DeserializeOwned>(
    value: T,
    hex: &str,
    wrap: impl Fn(T) -> M,
    unwrap: impl Fn(M) -> Option<T>,
) {
    assert_eq!(HEXLOWER.encode(&encode(&wrap(value.clone())).unwrap()), hex.replace(' ', ""));
    for appended in ["", "ff00"] {
        let read = unwrap(decode(&bytes(&format!("{hex}{appended}"))).unwrap());
        assert_eq!(format!("{read:?}"), format!("{:?}", Some(&value)));
    }
}

#[test]
fn appends_have_the_released_bytes() {
    // A command with a batch: a header, and a record with the incarnation 9.
    let batch = format!("01 2a 01{} 04 0900000000000000", "0100000000000000".repeat(4));
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(Command::Begin { clock: 4 }),
        EntryPayload::Normal(decode(&bytes(&batch)).unwrap()),
        EntryPayload::Membership(membership()),
    ];
    let entries = (8..).zip(payloads).map(|(index, payload)| Entry { log_id: id(index), payload }).collect();
    check(
        AppendEntriesRequest::<Types> { vote: vote(), prev_log_id: Some(id(7)), entries, leader_commit: Some(id(3)) },
        &format!("00 {VOTE} 01050607 04 050608 00 050609 010004 05060a 01{batch} 05060b 02{MEMBERSHIP} 01050603"),
        |request| Request::Append(request.into()),
        |message| if let Request::Append(request) = message { Some(request.into()) } else { None },
    );
}

#[test]
fn responses_to_appends_have_the_released_bytes() {
    let read = |previous, message| match message {
        Response::Append(response) => response.into_result(previous, Some(id(9))),
        _ => None,
    };
    let conflict = |hint| Err(AppendError::<Types>::Conflict { log_id: id(5), hint });
    for (result, hex) in [
        (Ok(Some(id(9))), "00 00"),
        (conflict(None), "00 02"),
        (Err(AppendError::HigherVote(vote())), &format!("00 03 {VOTE}")),
    ] {
        check(result, hex, |result| Response::Append(result.into()), |message| read(Some(id(5)), message));
    }
    let partial = |result: Result<Option<LogId>, _>| Response::Append(Appended::Upto(result.unwrap().map(Into::into)));
    check(Ok(Some(id(7))), "00 01 01050607", partial, |message| read(Some(id(5)), message));

    let with_hint = Response::Append(conflict(Some(ConflictHint::new(vec![id(3)]))).into());
    assert_eq!(encode(&with_hint).unwrap(), bytes("00 02"));
    assert_eq!(read(None, with_hint), None, "a request without a previous entry has no conflict");
}

#[test]
fn votes_have_the_released_bytes() {
    let candidate = Vote::new(2, ReplicaId(3));
    let leader = Vote::new_committed(1, ReplicaId(4));
    check(
        VoteRequest::<Types> { vote: candidate, last_log_id: Some(id(7)), leadership_transfer_from: Some(leader) },
        "01 020300 01050607 01",
        |request| Request::Vote(request.into()),
        |message| if let Request::Vote(request) = message { Some(request.for_voter(leader)) } else { None },
    );
    check(
        VoteRequest::<Types>::new(candidate, None),
        "02 020300 00 00",
        |request| Request::PreVote(request.into()),
        |message| if let Request::PreVote(request) = message { Some(request.for_voter(leader)) } else { None },
    );
    check(
        VoteResponse::<Types>::new(candidate, Some(id(7)), true),
        "01 020300 01 01050607",
        |response| Response::Vote(response.into()),
        |message| if let Response::Vote(response) = message { Some(response.into()) } else { None },
    );
}

#[test]
fn a_delayed_transfer_does_not_end_the_lease_of_a_later_leader() {
    let Ok(Request::Vote(request)) = decode(&bytes("01 020300 01050607 01")) else { panic!("not a vote") };
    assert_eq!(request.for_voter(Vote::new_committed(2, ReplicaId(1))).leadership_transfer_from, None);
}

#[test]
fn transfers_of_leadership_have_the_released_bytes() {
    check(
        TransferLeaderRequest::<Types>::new(vote(), ReplicaId(2), Some(id(7))),
        &format!("03 {VOTE} 02 01050607"),
        |request| Request::TransferLeader(request.into()),
        |message| if let Request::TransferLeader(request) = message { Some(request.into()) } else { None },
    );
    let changed = TransferLeaderError::<Types>::VoteChanged { expected: vote(), actual: Vote::new(2, ReplicaId(3)) };
    for (response, hex) in [
        (Ok(()), "02 00"),
        (Err(changed), &format!("02 01 00 {VOTE} 020300")),
        (Err(TransferLeaderError::LogNotFlushed { expected: Some(id(7)), actual: None }), "02 01 01 01050607 00"),
    ] {
        check(
            response,
            hex,
            |response| Response::TransferLeader(response.map_err(Into::into)),
            |message| if let Response::TransferLeader(it) = message { Some(it.map_err(Into::into)) } else { None },
        );
    }
}

#[test]
fn transfers_of_snapshots_have_the_released_bytes() {
    // The last entry and the membership; the incarnation, one file and the machine's state; the last segment; and the
    // first snapshot of one segment.
    let manifest = format!("01050609 01050607 {MEMBERSHIP} 00  09 01 0166 0178 0179  02 0103 0104 46  01 0209");
    let read: Manifest = decode(&bytes(&manifest)).unwrap();
    assert_eq!(read.meta.last_log_id, Some(id(9)));
    assert_eq!(read.meta.last_membership, StoredMembership::new(Some(id(7)), membership()));
    assert_eq!((read.contents.incarnation, &read.contents.files["f"][..]), (9, &b"x"[..]));
    let offer = bytes(&format!("{VOTE} {manifest} 01 02 0103 0104 46"));
    let read: (wire::Vote, Offer) = decode(&offer).unwrap();
    assert_eq!((encode(&read).unwrap(), read.1.bytes()), (offer, 2 * 70));

    for (progress, hex) in [
        (Progress::Busy, "00"),
        (Progress::Missing(vec![(2, 70)]), "01 01 0246"),
        (Progress::Installed(vote().into()), &format!("02 {VOTE}")),
        (Progress::Failed("no".into()), "03 026e6f"),
    ] {
        assert_eq!(encode(&progress).unwrap(), bytes(hex));
    }
}

#[test]
fn a_membership_whose_voter_has_no_address_is_refused() {
    assert!(decode::<Request>(&bytes(&format!("00 {VOTE} 00 01 050608 02 010101 00 00"))).is_err());
}
