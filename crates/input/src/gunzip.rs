//! Decompresses gzip, including concatenated members and the zero padding that some tools append.

use flate2::bufread::GzDecoder;
use std::io::{self, BufRead, Read};

/// A reader of the unpacked bytes. It can continue after its input has failed with [`io::ErrorKind::WouldBlock`].
pub struct Gunzip<R> {
    /// This is `None` only while one member replaces another.
    member: Option<GzDecoder<R>>,
}

impl<R: BufRead> Gunzip<R> {
    /// Starts to read the first member.
    pub fn new(reader: R) -> Gunzip<R> {
        Gunzip { member: Some(GzDecoder::new(reader)) }
    }

    /// Returns the compressed input.
    pub fn get_mut(&mut self) -> &mut R {
        self.member().get_mut()
    }

    fn member(&mut self) -> &mut GzDecoder<R> {
        self.member.as_mut().expect("a member is replaced in one step")
    }
}

impl<R: BufRead> Read for Gunzip<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.member().read(buffer).map_err(explain_error)?;
            if count > 0 || buffer.is_empty() || !skip_padding(self.get_mut())? {
                return Ok(count);
            }
            self.member = self.member.take().map(|member| GzDecoder::new(member.into_inner()));
        }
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

/// Skips zero padding, and returns whether another member follows.
fn skip_padding(reader: &mut impl BufRead) -> io::Result<bool> {
    loop {
        let available = reader.fill_buf()?;
        let zeros = available.iter().take_while(|&&byte| byte == 0).count();
        match available.len() {
            0 => return Ok(false),
            length if zeros < length => {
                reader.consume(zeros);
                return Ok(true);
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
