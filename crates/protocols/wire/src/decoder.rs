//! Decodes frames from the bytes of a connection.

use crate::fields::Fields;
use crate::frame::{
    DATA_BYTES_MAX, FLAG_LENT, FrameError, HEADER_BYTES, MAGIC, META_BYTES_MAX, get_message, kind,
};
use crate::message::Message;
use bytes::{Buf, Bytes, BytesMut};

/// Data up to this size is copied out of the read buffer, which can then be reused at once. Larger data shares it.
const COPY_BYTES_MAX: usize = 16 * 1024;

/// Decodes frames from the bytes of a connection.
#[derive(Debug, Default)]
pub struct Decoder {
    needed: usize,
}

/// What a [`Decoder`] returns.
#[derive(Debug)]
pub enum Frame {
    /// A complete message.
    Whole(Message),
    /// A frame without its data.
    Head(Head),
    /// The receiver of lent data gives it back. Each piece is named by the place where it was lent.
    Returned(Vec<u64>),
}

/// A frame's header and meta, with a verified checksum. The data follows, or is lent.
#[derive(Debug)]
pub struct Head {
    kind: u8,
    meta: Bytes,
    data_bytes: usize,
    lent: Option<u64>,
}

/// The lengths from a header, and where lent data is.
struct Lengths {
    meta_bytes: usize,
    data_bytes: usize,
    lent: Option<u64>,
}

impl Decoder {
    /// How many bytes the input must hold before the next call can return something: a hint for reading.
    pub fn needed(&self) -> usize {
        self.needed.max(HEADER_BYTES)
    }

    /// Takes the next message off the front of `input`; `None` if it is not complete yet. For connections without
    /// shared memory.
    ///
    /// # Errors
    /// [`FrameError`]: the connection must be closed.
    pub fn next(&mut self, input: &mut BytesMut) -> Result<Option<Message>, FrameError> {
        match self.lengths(input)? {
            Some(Lengths { lent: Some(_), .. }) => Err(FrameError::Lent),
            Some(lengths) => self.whole(&lengths, input),
            None => Ok(None),
        }
    }

    /// Like [`Decoder::next`], but returns only the [`Head`] of frames with at least `large_bytes` of data, as soon as
    /// it has arrived. The caller then takes the data from the same bytes to wherever it wants it. Lent data is always
    /// returned as a head, which says where it is.
    ///
    /// # Errors
    /// [`FrameError`]: the connection must be closed.
    pub fn next_or_head(
        &mut self,
        input: &mut BytesMut,
        large_bytes: usize,
    ) -> Result<Option<Frame>, FrameError> {
        match self.lengths(input)? {
            Some(lengths) if lengths.lent.is_some() || lengths.data_bytes >= large_bytes.max(1) => {
                Ok(self.head(&lengths, 0, input)?.map(Frame::Head))
            }
            Some(lengths) if input[4] == kind::RETURNED => {
                let head = self.head(&lengths, lengths.data_bytes, input)?;
                head.map(|head| head.returned().map(Frame::Returned)).transpose()
            }
            Some(lengths) => Ok(self.whole(&lengths, input)?.map(Frame::Whole)),
            None => Ok(None),
        }
    }

    /// Reads the header, once [`Decoder::needed`] bytes have arrived.
    fn lengths(&self, input: &BytesMut) -> Result<Option<Lengths>, FrameError> {
        if input.len() < self.needed() {
            return Ok(None);
        }
        if input[0..4] != MAGIC {
            return Err(FrameError::Magic);
        }
        let field = |at: usize| u32::from_le_bytes([input[at], input[at + 1], input[at + 2], input[at + 3]]);
        let (meta_bytes, data_bytes) = (field(8) as usize, field(12) as usize);
        if meta_bytes > META_BYTES_MAX || data_bytes > DATA_BYTES_MAX {
            return Err(FrameError::TooLarge);
        }
        let lent = match input[5] {
            0 => None,
            FLAG_LENT => Some(input[20..28].try_into().map(u64::from_le_bytes).expect("eight bytes")),
            _ => return Err(FrameError::Value("flag")),
        };
        Ok(Some(Lengths { meta_bytes, data_bytes, lent }))
    }

    fn whole(&mut self, lengths: &Lengths, input: &mut BytesMut) -> Result<Option<Message>, FrameError> {
        if lengths.data_bytes > COPY_BYTES_MAX {
            let Some(head) = self.head(lengths, lengths.data_bytes, input)? else { return Ok(None) };
            let data = input.split_to(head.data_bytes).freeze();
            return head.with_data(data).map(Some);
        }
        let Some(head_bytes) = self.verify(lengths, lengths.data_bytes, input)? else { return Ok(None) };
        let end = head_bytes + lengths.data_bytes;
        let data = match lengths.data_bytes {
            0 => Bytes::new(),
            _ => Bytes::copy_from_slice(&input[head_bytes..end]),
        };
        let message = get_message(input[4], Fields::new(&input[HEADER_BYTES..head_bytes]), data);
        input.advance(end);
        message.map(Some)
    }

    /// Takes the head, once it and `behind` more bytes have arrived.
    fn head(
        &mut self,
        lengths: &Lengths,
        behind: usize,
        input: &mut BytesMut,
    ) -> Result<Option<Head>, FrameError> {
        let Some(head_bytes) = self.verify(lengths, behind, input)? else { return Ok(None) };
        let mut head = input.split_to(head_bytes);
        let kind = head[4];
        head.advance(HEADER_BYTES);
        let Lengths { data_bytes, lent, .. } = *lengths;
        Ok(Some(Head { kind, meta: head.freeze(), data_bytes, lent }))
    }

    /// Checks the head and returns its length, once it and `behind` more bytes have arrived. This erases its checksum.
    fn verify(
        &mut self,
        lengths: &Lengths,
        behind: usize,
        input: &mut [u8],
    ) -> Result<Option<usize>, FrameError> {
        let head_bytes = HEADER_BYTES + lengths.meta_bytes;
        self.needed = head_bytes + behind;
        if input.len() < self.needed {
            return Ok(None);
        }
        self.needed = 0;
        let head = &mut input[..head_bytes];
        let checksum = u32::from_le_bytes([head[16], head[17], head[18], head[19]]);
        head[16..20].fill(0);
        if crc32fast::hash(head) != checksum {
            return Err(FrameError::Checksum);
        }
        Ok(Some(head_bytes))
    }
}

impl Head {
    /// The length of the frame's data.
    pub fn data_bytes(&self) -> usize {
        self.data_bytes
    }

    /// The place of lent data in the sender's shared memory; `None` if the data follows.
    pub fn lent(&self) -> Option<u64> {
        self.lent
    }

    /// The places of the data that is given back.
    fn returned(self) -> Result<Vec<u64>, FrameError> {
        if self.data_bytes > 0 {
            return Err(FrameError::Value("amount of data"));
        }
        Fields::new(&self.meta).list(8, Fields::u64)
    }

    /// The message, with its data. Panics if `data` is not as long as the header says.
    ///
    /// # Errors
    /// [`FrameError`]: the connection must be closed.
    pub fn with_data(self, data: Bytes) -> Result<Message, FrameError> {
        assert_eq!(data.len(), self.data_bytes, "a frame's data");
        get_message(self.kind, Fields::new(&self.meta), data)
    }
}
