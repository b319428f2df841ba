//! DynamoDB's item limits and size rules.
//!
//! Sizes follow "DynamoDB item sizes and formats" in the developer guide. Names and strings count
//! their UTF-8 bytes, binaries their raw bytes, and BOOL and NULL one byte. A map or list has an
//! overhead of three bytes, plus one per element. A set is the sum of its members. For numbers, see
//! [`Number::size_bytes`].
//!
//! [`Number::size_bytes`]: crate::number::Number::size_bytes

use super::{AttributeValue, Error, Item};

/// The maximum size of an item in bytes, including attribute names: 400 KiB.
pub const ITEM_SIZE_MAX: usize = 400 * 1024;
/// The maximum nesting depth. The value of a top-level attribute is at level 1.
pub const DEPTH_MAX: usize = 32;
/// The maximum length of an attribute name in bytes.
const NAME_LEN_MAX: usize = 65_535;
/// The overhead of a map or list in bytes.
pub(crate) const CONTAINER_SIZE: usize = 3;
/// The overhead per element of a map or list in bytes.
pub(crate) const ELEMENT_SIZE: usize = 1;

impl AttributeValue {
    /// Returns the size of the value in bytes by DynamoDB's rules, excluding its name.
    pub fn size_bytes(&self) -> usize {
        match self {
            Self::S(text) => text.len(),
            Self::N(number) => number.size_bytes(),
            Self::B(bytes) => bytes.len(),
            Self::Bool(_) | Self::Null => 1,
            Self::M(map) => CONTAINER_SIZE + ELEMENT_SIZE * map.len() + members_size(map),
            Self::L(list) => {
                let elements = list.iter().map(|value| ELEMENT_SIZE + value.size_bytes());
                CONTAINER_SIZE + elements.sum::<usize>()
            }
            Self::Ss(members) => members.iter().map(String::len).sum(),
            Self::Ns(members) => members.iter().map(|number| number.size_bytes()).sum(),
            Self::Bs(members) => members.iter().map(|bytes| bytes.len()).sum(),
        }
    }

    /// Rejects a value that nests deeper than [`DEPTH_MAX`] or contains an oversized name.
    ///
    /// # Errors
    /// [`Error::TooDeep`], [`Error::NameTooLong`].
    pub fn check_depth(&self) -> Result<(), Error> {
        self.check_depth_from(1)
    }

    /// Checks a value at the given level. The recursion stops at the depth limit.
    fn check_depth_from(&self, level: usize) -> Result<(), Error> {
        if level > DEPTH_MAX {
            return Err(Error::TooDeep);
        }
        match self {
            Self::M(map) => map.iter().try_for_each(|(name, value)| {
                if name.len() > NAME_LEN_MAX {
                    return Err(Error::NameTooLong);
                }
                value.check_depth_from(level + 1)
            }),
            Self::L(list) => list
                .iter()
                .try_for_each(|value| value.check_depth_from(level + 1)),
            _ => Ok(()),
        }
    }
}

/// Returns the size of an item's names and values in bytes, by DynamoDB's rules.
pub fn item_size(item: &Item) -> usize {
    members_size(item)
}

fn members_size<'a>(members: impl IntoIterator<Item = (&'a String, &'a AttributeValue)>) -> usize {
    let size = |(name, value): (&String, &AttributeValue)| name.len() + value.size_bytes();
    members.into_iter().map(size).sum()
}

/// Validates an item's names, nesting depth and size before it is stored. Returns the size in
/// bytes.
///
/// # Errors
/// [`Error::EmptyName`], [`Error::NameTooLong`], [`Error::TooDeep`], [`Error::ItemTooLarge`].
pub fn check_item(item: &Item) -> Result<usize, Error> {
    for (name, value) in item {
        if name.is_empty() {
            return Err(Error::EmptyName);
        }
        if name.len() > NAME_LEN_MAX {
            return Err(Error::NameTooLong);
        }
        value.check_depth()?;
    }
    let size = item_size(item);
    if size > ITEM_SIZE_MAX {
        return Err(Error::ItemTooLarge);
    }
    Ok(size)
}
