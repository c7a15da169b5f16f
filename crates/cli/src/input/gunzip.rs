//! Decompresses gzip, including concatenated members and the zero padding that some tools append.

use flate2::bufread::GzDecoder;
use std::io::{self, BufRead, Read};

pub(super) struct Gunzip<R> {
    /// `None` after the last member.
    member: Option<GzDecoder<R>>,
}

impl<R: BufRead> Gunzip<R> {
    pub(super) fn new(reader: R) -> Gunzip<R> {
        Gunzip { member: Some(GzDecoder::new(reader)) }
    }
}

impl<R: BufRead> Read for Gunzip<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.member {
            let count = member.read(buffer).map_err(explain_error)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            let rest = self.member.take().map(GzDecoder::into_inner);
            self.member = rest.map(next_member).transpose()?.flatten();
        }
        Ok(0)
    }
}

fn explain_error(error: io::Error) -> io::Error {
    let what = match error.kind() {
        io::ErrorKind::UnexpectedEof => "truncated",
        io::ErrorKind::InvalidInput | io::ErrorKind::InvalidData => "damaged",
        _ => return error,
    };
    io::Error::new(error.kind(), format!("the gzip data is {what} ({error}): copy or download the file again"))
}

/// Skips zero padding, and starts the next member if there is one.
fn next_member<R: BufRead>(mut reader: R) -> io::Result<Option<GzDecoder<R>>> {
    loop {
        let available = reader.fill_buf()?;
        let zeros = available.iter().take_while(|&&byte| byte == 0).count();
        match available.len() {
            0 => return Ok(None),
            length if zeros < length => {
                reader.consume(zeros);
                return Ok(Some(GzDecoder::new(reader)));
            }
            _ => reader.consume(zeros),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncation_and_damage_are_distinguished() {
        let mut whole = Vec::new();
        flate2::read::GzEncoder::new(&[b'a'; 999][..], Default::default()).read_to_end(&mut whole).unwrap();
        let error = |bytes: &[u8]| Gunzip::new(bytes).read_to_end(&mut Vec::new()).unwrap_err().to_string();
        assert!((1..whole.len()).all(|length| error(&whole[..length]).contains("truncated")));
        *whole.last_mut().unwrap() ^= 1;
        assert!(error(&whole).contains("damaged"));
    }
}
