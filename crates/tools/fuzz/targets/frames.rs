//! Fuzzes the frames of every stream type. Decoding must not panic, and a re-encoded frame must be readable.
#![no_main]

use bytes::BytesMut;
use enroute_wire::{ClientFrame, ControlFrame, DataFrame, Frame, FrameReader, HandleDelivery, ServerFrame, Traffic};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (u8, &[u8])| {
    let (kind, bytes) = input;
    let traffic = [Traffic::Control, Traffic::Data, Traffic::FromClient, Traffic::ToClient][usize::from(kind % 4)];
    for frame in frames(traffic, bytes) {
        let _ = HandleDelivery::decode(&frame);
        let _ = enroute_wire::decode_age(&frame);
        let mut written = BytesMut::new();
        let encoded = match traffic {
            Traffic::Control => ControlFrame::decode(&frame).map(|read| read.encode(&mut written)),
            Traffic::Data => DataFrame::decode(frame).map(|read| read.encode(&mut written)),
            Traffic::FromClient => ClientFrame::decode(frame).map(|read| read.encode(&mut written)),
            Traffic::ToClient => ServerFrame::decode(frame).map(|read| read.encode(&mut written)),
        };
        if matches!(encoded, Ok(Ok(()))) {
            assert_eq!(frames(traffic, &written).len(), 1, "a frame that was written is not read");
        }
    }
});

/// The frames until the first error.
fn frames(traffic: Traffic, bytes: &[u8]) -> Vec<Frame> {
    let mut reader = FrameReader::new(traffic);
    reader.push(bytes);
    std::iter::from_fn(|| reader.next_frame().ok().flatten()).collect()
}
