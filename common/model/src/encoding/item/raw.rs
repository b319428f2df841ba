//! Borrowed views of encoded values, parsed one nesting level at a time.

use super::tag;
use crate::encoding::Error;
use crate::encoding::reader::Reader;
use crate::number::OrderedDigits;
use crate::value::DEPTH_MAX;

/// An encoded value. Its strings and elements have not been validated.
pub(super) enum RawValue<'a> {
    S(&'a [u8]),
    N(OrderedDigits<'a>),
    B(&'a [u8]),
    Bool(bool),
    Null,
    M(Container<'a>),
    L(Container<'a>),
    Ss(Container<'a>),
    Ns(Container<'a>),
    Bs(Container<'a>),
}

impl<'a> RawValue<'a> {
    // Inlining merges this match with the caller's. Moving the result costs more than parsing it.
    #[inline(always)]
    pub(super) fn read(reader: &mut Reader<'a>) -> Result<Self, Error> {
        Ok(match reader.byte()? {
            tag::S => Self::S(reader.length_prefixed()?),
            tag::N => Self::N(reader.with(OrderedDigits::read)?),
            tag::B => Self::B(reader.length_prefixed()?),
            tag::FALSE => Self::Bool(false),
            tag::TRUE => Self::Bool(true),
            tag::NULL => Self::Null,
            tag::M => Self::M(Container::open(sized(reader)?)?),
            tag::L => Self::L(Container::open(sized(reader)?)?),
            tag::SS => Self::Ss(Container::open_set(sized(reader)?)?),
            tag::NS => Self::Ns(Container::open_set(sized(reader)?)?),
            tag::BS => Self::Bs(Container::open_set(sized(reader)?)?),
            other => return Err(Error::Tag(other)),
        })
    }
}

/// Skips one value.
pub(super) fn skip(reader: &mut Reader<'_>) -> Result<(), Error> {
    match reader.byte()? {
        tag::S | tag::B => {
            reader.length_prefixed()?;
        }
        tag::N => {
            reader.with(OrderedDigits::read)?;
        }
        tag::FALSE | tag::TRUE | tag::NULL => {}
        tag::M | tag::L | tag::SS | tag::NS | tag::BS => {
            sized(reader)?;
        }
        other => return Err(Error::Tag(other)),
    }
    Ok(())
}

/// Rejects nesting deeper than [`DEPTH_MAX`]. The value of a top-level attribute is at level 1.
pub(super) fn check_level(level: usize) -> Result<(), Error> {
    if level > DEPTH_MAX {
        Err(Error::TooDeep)
    } else {
        Ok(())
    }
}

fn sized<'a>(reader: &mut Reader<'a>) -> Result<Reader<'a>, Error> {
    let size = u32::from_le_bytes(reader.array()?);
    let size = usize::try_from(size).map_err(|_| Error::Length)?;
    reader.take(size).map(Reader::new)
}

/// A cursor over the elements of an item, map, list or set.
pub(super) struct Container<'a> {
    remaining: usize,
    previous_name: Option<&'a [u8]>,
    pub(super) reader: Reader<'a>,
}

impl<'a> Container<'a> {
    #[inline]
    pub(super) fn open(mut reader: Reader<'a>) -> Result<Self, Error> {
        let remaining = reader.varint()?;
        Ok(Self {
            remaining,
            previous_name: None,
            reader,
        })
    }

    /// Opens a set, and rejects it if it is empty.
    fn open_set(reader: Reader<'a>) -> Result<Self, Error> {
        let set = Self::open(reader)?;
        if set.remaining == 0 {
            return Err(Error::Length);
        }
        Ok(set)
    }

    pub(super) fn len(&self) -> usize {
        self.remaining
    }

    /// Returns whether another element follows. If so, the caller must read it.
    #[inline]
    pub(super) fn next(&mut self) -> bool {
        let more = self.remaining > 0;
        self.remaining = self.remaining.saturating_sub(1);
        more
    }

    /// Reads an attribute name, which must sort after the previous one. Does not validate UTF-8.
    #[inline]
    pub(super) fn name(&mut self) -> Result<&'a [u8], Error> {
        let name = self.reader.length_prefixed()?;
        if self.previous_name.is_some_and(|previous| previous >= name) {
            return Err(Error::Order);
        }
        self.previous_name = Some(name);
        Ok(name)
    }

    /// Checks that no bytes follow the last element.
    pub(super) fn finish(self) -> Result<(), Error> {
        self.reader.finish()
    }

    /// Returns an empty vector for the elements. The count is untrusted, so it reserves little.
    pub(super) fn vector<T>(&self) -> Vec<T> {
        Vec::with_capacity(self.remaining.min(64))
    }

    /// Reads all elements.
    pub(super) fn collect<T>(
        mut self,
        mut read: impl FnMut(&mut Reader<'a>) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        let mut elements = self.vector();
        while self.next() {
            elements.push(read(&mut self.reader)?);
        }
        self.finish()?;
        elements.shrink_to_fit();
        Ok(elements)
    }

    /// Reads all members of a set, and checks that they are strictly ascending.
    pub(super) fn collect_ascending<T: Ord>(
        self,
        read: impl FnMut(&mut Reader<'a>) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        let members = self.collect(read)?;
        if members.is_sorted_by(|a, b| a < b) {
            Ok(members)
        } else {
            Err(Error::Order)
        }
    }
}
